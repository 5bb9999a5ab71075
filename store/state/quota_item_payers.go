package state

import (
	"slices"

	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/table"
)

// From level 7 on, an item that a guest has written names that guest, who is refunded when anybody deletes or replaces it.
// Nobody knows who has paid for a session's other bytes; see ChargeGuest.

// ItemPayersID is the id of the table that records, for each item that a guest has written, which guest that was.
const ItemPayersID = 121

// itemPayer names the guest who has paid for one item. It is stored with the item's collection, and is deleted or moved with it.
type itemPayer struct {
	key   string
	payer wire.CallerKey
}

var itemPayers = table.Declare(&table.Table[itemPayer]{
	ID: ItemPayersID, Name: "payers of items", InSpace: true,
	Key: func(k table.Key, p *itemPayer) table.Key { return k.Tail(p.key) },
	Code: func(p *itemPayer, c *table.Coder) {
		if key, ok := c.Decoding(); ok {
			p.key = string(key)
		}
		table.Number(c, &p.payer.Kind)
		c.String(&p.payer.Name)
	},
})

// itemPayment is the part of a payment that is for the items of one collection which name the payer.
type itemPayment struct {
	collection string
	bytes      int
}

func (p *itemPayment) code(c *table.Coder) {
	c.String(&p.collection)
	table.Number(c, &p.bytes)
}

// bytesIn returns what a payment is for the items of one collection.
func (p *payment) bytesIn(collection string) int {
	if i := slices.IndexFunc(p.items, func(l itemPayment) bool { return l.collection == collection }); i >= 0 {
		return p.items[i].bytes
	}
	return 0
}

// otherBytes returns the part of a payment that no item names.
func (p *payment) otherBytes() int {
	n := p.bytes
	for _, l := range p.items {
		n -= l.bytes
	}
	return n
}

// addItems adds to the part of a payment that is for items. It does not modify the former slice, which a stored row may share.
func (p *payment) addItems(add itemPayment) {
	add.bytes += p.bytesIn(add.collection)
	p.items = slices.DeleteFunc(slices.Clone(p.items), func(l itemPayment) bool { return l.collection == add.collection })
	if add.bytes > 0 {
		p.items = append(p.items, add)
	}
}

func (r *Reader) namesPayers(c *wire.CollectionChange) bool {
	return r.IsFinal(7) && !wire.IsInternalList(c.GetName())
}

// payerOf returns the row that names the payer of an item which a change deletes or replaces, or nil.
func (r *Reader) payerOf(s *Session, c *wire.CollectionChange, item *wire.ItemChange) *itemPayer {
	i, found := s.findCollection(c.GetName())
	if !found || s.payers == 0 || c.GetClear() || item.GetReplaced() == nil {
		return nil
	}
	return itemPayers.In(&s.collections[i].items).Get(r, table.Key(item.GetKey()))
}

// ItemBytesOfOthers returns how many of the bytes that some changes remove are refunded to others than the writer, who is a
// guest or, if that is the zero key, the opener. For a collection that is cleared, it may return more.
func (r *Reader) ItemBytesOfOthers(s *Session, changes []*wire.CollectionChange, guest wire.CallerKey) int {
	if !r.IsFinal(7) || guest.IsZero() && s.payers == 0 {
		return 0
	}
	var ofOthers, unnamed int
	own := r.findPayment(s, guest)
	for _, c := range changes {
		if !r.namesPayers(c) {
			continue
		}
		if c.GetClear() {
			rest := int(s.Collection(c.GetName()).GetBytes()) - own.bytesIn(c.GetName())
			ofOthers += min(rest, s.paidBytes-own.bytes)
			unnamed += rest - min(rest, s.paidBytes-own.bytes)
		}
		for _, item := range c.GetItems() {
			switch p := r.payerOf(s, c, item); {
			case p == nil && item.GetReplaced() != nil:
				unnamed += replacedCharge(item)
			case p != nil && p.payer != guest:
				ofOthers += replacedCharge(item)
			}
		}
	}
	if guest.IsZero() {
		return ofOthers
	}
	return ofOthers + max(0, unnamed-own.otherBytes())
}

// ChangePaidCollection is ChangeCollection for a Write that a guest pays or, if that is the zero key, the opener. It refunds
// the items that name their payer, and charges the guest for new ones. It returns the growth that it has booked so.
// isOwn is as for ChargeOpener.
func (tx *Tx) ChangePaidCollection(s *Session, c *wire.CollectionChange, guest wire.CallerKey, isOwn bool) (booked int) {
	if !tx.namesPayers(c) || guest.IsZero() && s.payers == 0 {
		tx.ChangeCollection(s, c)
		return 0
	}
	book := func(payer wire.CallerKey, bytes, own int) {
		booked += tx.pay(s, payment{payer: payer, bytes: bytes, own: own, items: []itemPayment{{c.GetName(), bytes}}})
	}
	if c.GetClear() {
		for _, p := range slices.Collect(payments.In(&s.Rows).All(tx)) {
			book(p.payer, -p.bytesIn(c.GetName()), -p.bytesIn(c.GetName()))
		}
	}
	former := make([]*itemPayer, len(c.GetItems()))
	for i, item := range c.GetItems() {
		if former[i] = tx.payerOf(s, c, item); former[i] != nil {
			book(former[i].payer, -replacedCharge(item), -replacedCharge(item))
		}
	}
	tx.ChangeCollection(s, c)
	at, exists := s.findCollection(c.GetName())
	if !exists {
		return booked
	}
	rows, added := itemPayers.In(&s.collections[at].items), 0
	var changed []*wire.ItemChange
	for i, item := range c.GetItems() {
		switch isPaid := !item.GetDelete() && !guest.IsZero(); {
		case isPaid && former[i] == nil:
			rows.PutBlind(tx, &itemPayer{item.GetKey(), guest}, nil)
		case isPaid:
			rows.Put(tx, &itemPayer{item.GetKey(), guest})
		case former[i] != nil:
			rows.Delete(tx, former[i])
		default:
			continue
		}
		changed = append(changed, &wire.ItemChange{Key: item.GetKey()})
		added += int(one(!item.GetDelete() && !guest.IsZero())) * EntryBytes(item.GetKey(), item.GetValue())
	}
	book(guest, added, added*int(one(isOwn)))
	tx.noteChangedRows(s.ID, &s.collections[at].items, ItemPayersID, changed)
	return booked
}
