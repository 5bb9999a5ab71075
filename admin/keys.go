package admin

import "time"

// KeyRotation is the request of RotateKeys.
type KeyRotation struct {
	Kinds []string `json:"kinds"` // ticket, address, seal; none, or "all": all
	By    string   `json:"by"`
	// Nonce makes the request idempotent. If it is empty, RotateKeys generates one.
	Nonce []byte `json:"nonce"`
}

// KeyRing describes the cluster's key ring. It contains no key material.
type KeyRing struct {
	Generations []KeyGeneration `json:"generations"` // by rising number
	Nodes       []KeysInUse     `json:"nodes"`
}

// KeyGeneration is one root key. Generation 0 is derived from cluster.key.
type KeyGeneration struct {
	Generation uint64    `json:"generation"`
	Kinds      []string  `json:"kinds"`
	InUse      []string  `json:"in_use"` // the kinds for which it is the newest generation
	At         time.Time `json:"at"`
	AgeUS      int64     `json:"age_us"` // in log time
	By         string    `json:"by"`
	// DropsInUS is the log time until the generation is no longer accepted, -1 while it is in use.
	DropsInUS int64 `json:"drops_in_us"`
}

// KeysInUse is the newest generation that a node uses.
type KeysInUse struct {
	Node       string `json:"node"`
	Generation uint64 `json:"generation"`
	Reachable  bool   `json:"reachable"`
}
