package wire

import (
	"slices"
	"time"
)

// The defaults and bounds of a BackupPolicy.
const (
	BackupIntervalDefault = 10 * time.Second
	BackupIntervalMin     = time.Second
	BackupIntervalMax     = time.Minute
	BackupRetainDefault   = 7 * 24 * time.Hour
	BackupRetainMin       = time.Minute
	BackupRetainMax       = 100 * 365 * 24 * time.Hour
	BackupKeysMax         = 8
	// backupTextBytesMax bounds the target, the endpoint and each key. A post-quantum key has about 2,000 bytes.
	backupTextBytesMax = 2048
)

// Check returns BAD_REQUEST if a field of the policy is out of bounds. It parses neither the target nor the keys.
func (p *BackupPolicy) Check() error {
	isWithin := func(us uint64, low, high time.Duration) bool {
		return uint64(low.Microseconds()) <= us && us <= uint64(high.Microseconds())
	}
	isTooLong := func(text string) bool { return len(text) > backupTextBytesMax }
	switch {
	case !isWithin(p.GetIntervalUs(), BackupIntervalMin, BackupIntervalMax):
		return Errorf(Code_BAD_REQUEST, "the interval of backups must be from %v to %v", BackupIntervalMin, BackupIntervalMax)
	case p.GetRetainUs() != 0 && !isWithin(p.GetRetainUs(), BackupRetainMin, BackupRetainMax):
		return Errorf(Code_BAD_REQUEST, "the retention of backups must be from %v to 100 years, or for ever", BackupRetainMin)
	case len(p.GetKeys()) > BackupKeysMax:
		return Errorf(Code_BAD_REQUEST, "backups can be encrypted to at most %d keys", BackupKeysMax)
	case isTooLong(p.GetTarget()) || isTooLong(p.GetEndpoint()) || slices.ContainsFunc(p.GetKeys(), isTooLong):
		return Errorf(Code_BAD_REQUEST, "the target of backups, its endpoint and each key may have at most %d bytes", backupTextBytesMax)
	case p.GetMakers() != nil && len(p.GetMakers().GetKeys()) != len(p.GetKeys()):
		return Errorf(Code_BAD_REQUEST, "each key of backups must have one maker")
	}
	return nil
}

// HasSameTarget reports whether two policies name the same directory or bucket. Either may be nil.
func (p *BackupPolicy) HasSameTarget(other *BackupPolicy) bool {
	return p.GetTarget() == other.GetTarget() && p.GetEndpoint() == other.GetEndpoint()
}

// NeedsBase reports whether a new base is needed: this epoch has none, or the log has a gap after the newest one.
func (p *ArchiveProgress) NeedsBase() bool {
	return p.GetBaseIndex() == 0 || p.GetBaseIndex() < p.GetStart()
}
