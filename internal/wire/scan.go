package wire

import "google.golang.org/protobuf/encoding/protowire"

// SingleField returns the content of b's only field, or false unless b consists
// of exactly that field.
func SingleField(b []byte, field protowire.Number) ([]byte, bool) {
	num, typ, n := protowire.ConsumeTag(b)
	if n < 0 || num != field || typ != protowire.BytesType {
		return nil, false
	}
	body, m := protowire.ConsumeBytes(b[n:])
	return body, m >= 0 && n+m == len(b)
}

// ScanFields calls number or bytes for each field of b. It reports false if a
// callback does, or if b is malformed or has another wire type.
func ScanFields(b []byte, number func(protowire.Number, uint64) bool, bytes func(protowire.Number, []byte) bool) bool {
	for len(b) > 0 {
		num, typ, n := protowire.ConsumeTag(b)
		if n < 0 {
			return false
		}
		b = b[n:]
		ok := false
		switch typ {
		case protowire.VarintType:
			var v uint64
			v, n = protowire.ConsumeVarint(b)
			ok = n >= 0 && number(num, v)
		case protowire.BytesType:
			var v []byte
			v, n = protowire.ConsumeBytes(b)
			ok = n >= 0 && bytes(num, v)
		}
		if !ok {
			return false
		}
		b = b[n:]
	}
	return true
}
