package netns

import (
	"encoding/binary"
	"fmt"
	"sync"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/baton-cluster/baton/lab/mesh"
)

// firewall is a table in the namespace of the process. It sees what comes in from
// the hosts' links and what goes out on them.
type firewall struct {
	mu     sync.Mutex
	table  *nftables.Table
	chains []*nftables.Chain
}

func newFirewall() (*firewall, error) {
	c, err := nftables.New()
	if err != nil {
		return nil, fmt.Errorf("no nftables: %w", err)
	}
	f := &firewall{table: c.AddTable(&nftables.Table{Name: "jepsen", Family: nftables.TableFamilyIPv4})}
	for name, hook := range map[string]*nftables.ChainHook{"in": nftables.ChainHookInput, "out": nftables.ChainHookOutput} {
		f.chains = append(f.chains, c.AddChain(&nftables.Chain{
			Name: name, Table: f.table, Type: nftables.ChainTypeFilter, Hooknum: hook, Priority: nftables.ChainPriorityFilter,
		}))
	}
	if err := c.Flush(); err != nil {
		return nil, fmt.Errorf("no firewall: %w", err)
	}
	return f, nil
}

// Offsets in the headers of IPv4 and TCP.
const (
	protocolAt = 9
	sourceAt   = 12
	destAt     = 16
	portAt     = 2
	flagsAt    = 13
)

// Flags of TCP.
const (
	flagSYN = 0x02
	flagACK = 0x10
)

func (f *firewall) drop(rules []mesh.Rule) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	c, err := nftables.New()
	if err != nil {
		return err
	}
	for _, chain := range f.chains { // all in one transaction
		c.FlushChain(chain)
		for _, r := range rules {
			c.AddRule(&nftables.Rule{Table: f.table, Chain: chain, Exprs: append(conditionsOf(r), &expr.Verdict{Kind: expr.VerdictDrop})})
		}
	}
	return c.Flush()
}

// conditionsOf returns the expressions that select the rule's packets.
func conditionsOf(r mesh.Rule) []expr.Any {
	var all []expr.Any
	equals := func(header expr.PayloadBase, offset uint32, want []byte) {
		all = append(all,
			&expr.Payload{DestRegister: 1, Base: header, Offset: offset, Len: uint32(len(want))},
			&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: want})
	}
	equals(expr.PayloadBaseNetworkHeader, sourceAt, r.From.AsSlice())
	equals(expr.PayloadBaseNetworkHeader, destAt, r.To.AsSlice())
	if r.Port != 0 {
		equals(expr.PayloadBaseNetworkHeader, protocolAt, []byte{unix.IPPROTO_TCP})
		equals(expr.PayloadBaseTransportHeader, portAt, binary.BigEndian.AppendUint16(nil, r.Port))
	}
	if r.NewOnly {
		all = append(all,
			&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: flagsAt, Len: 1},
			&expr.Bitwise{SourceRegister: 1, DestRegister: 1, Len: 1, Mask: []byte{flagSYN | flagACK}, Xor: []byte{0}},
			&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: []byte{flagSYN}})
	}
	return all
}
