package admin

import "time"

// KeyRotation asks for a new generation of the cluster's keys.
type KeyRotation struct {
	Kinds []string `json:"kinds"` // ticket, address, seal; none, or "all": all
	By    string   `json:"by"`
	// Nonce makes a repeated request the same one; empty: RotateKeys draws it.
	Nonce []byte `json:"nonce"`
}

// KeyRing is the cluster's key ring, without any key.
type KeyRing struct {
	Generations []KeyGeneration `json:"generations"` // by rising number
	Nodes       []KeysInUse     `json:"nodes"`
}

// KeyGeneration is one root key. Generation 0 is derived from cluster.key.
type KeyGeneration struct {
	Generation uint64    `json:"generation"`
	Kinds      []string  `json:"kinds"`
	InUse      []string  `json:"in_use"` // the kinds that it is the newest of
	At         time.Time `json:"at"`
	AgeUS      int64     `json:"age_us"` // in log time
	By         string    `json:"by"`
	// DropsInUS is the log time left until what it sealed opens no more; -1: it is
	// in use.
	DropsInUS int64 `json:"drops_in_us"`
}

// KeysInUse is the newest generation that a node uses.
type KeysInUse struct {
	Node       string `json:"node"`
	Generation uint64 `json:"generation"`
	Reachable  bool   `json:"reachable"`
}
