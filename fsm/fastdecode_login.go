package fsm

import (
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/baton-cluster/baton/internal/wire"
)

// decodedSave holds a SaveLogin in one allocation, without its strings, bytes and fields.
type decodedSave struct {
	cmd    wire.Command
	kind   wire.Command_SaveLogin
	save   wire.SaveLogin
	record wire.KeyedCall
	value  wire.LoginValue
}

// decodePlainSave is like decodePlainWrite for a SaveLogin.
func decodePlainSave(b []byte) *wire.Command {
	body, ok := wire.SingleField(b, saveLoginField)
	if !ok {
		return nil
	}
	c := new(decodedSave)
	if !wire.ScanFields(body, c.setNumber, c.setBytes) {
		return nil
	}
	c.kind.SaveLogin, c.cmd.Kind = &c.save, &c.kind
	return &c.cmd
}

func (c *decodedSave) setNumber(num protowire.Number, v uint64) bool {
	switch num {
	case 9:
		c.save.ExactTtl = v != 0
	case 12:
		c.save.MayEvict = v != 0
	default:
		return false
	}
	return true
}

func (c *decodedSave) setBytes(num protowire.Number, v []byte) bool {
	s := &c.save
	switch num {
	case 1:
		s.Session = string(v)
		return utf8.Valid(v)
	case 2:
		s.Record = &c.record
		return decodeKeyedCall(v, s.Record)
	case 3:
		s.Verifier = cloneBytes(v)
		return true
	case 4:
		s.NewVerifier = cloneBytes(v)
		return true
	case 5:
		s.LoadedUser = string(v)
		return utf8.Valid(v)
	case 6:
		s.User = string(v)
		return utf8.Valid(v)
	case 7:
		s.Value = &c.value
		return decodeLoginValue(v, s.Value)
	case 8:
		change := new(wire.Change)
		s.Fields = append(s.Fields, change)
		return decodeChange(v, change)
	case 10:
		s.Token = commonName(v)
		return utf8.Valid(v)
	}
	return false
}

func decodeLoginValue(b []byte, l *wire.LoginValue) bool {
	return wire.ScanFields(b, func(num protowire.Number, v uint64) bool {
		switch num {
		case 2:
			l.TtlUs = v
		case 3:
			l.DeadlineUs = v
		}
		return num == 2 || num == 3
	}, func(num protowire.Number, v []byte) bool {
		l.Data = cloneBytes(v)
		return num == 1
	})
}
