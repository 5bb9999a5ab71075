package wire

import (
	"regexp"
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

// The values of BackupPolicy.Sse.
const (
	SSEStoreKey = "AES256"
	SSEKMS      = "aws:kms"
)

var (
	// A region becomes a part of a host name.
	regionPattern = regexp.MustCompile(`^[\w-]{0,64}$`)
	sseKeyPattern = regexp.MustCompile(`^[!-~]*$`)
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
	case !regionPattern.MatchString(p.GetRegion()):
		return Errorf(Code_BAD_REQUEST, "the region of backups must be a name such as eu-west-1")
	case !slices.Contains([]string{"", SSEStoreKey, SSEKMS}, p.GetSse()):
		return Errorf(Code_BAD_REQUEST, "the server-side encryption of backups must be %s, %s or none", SSEStoreKey, SSEKMS)
	case p.GetSseKey() != "" && p.GetSse() != SSEKMS:
		return Errorf(Code_BAD_REQUEST, "a key for server-side encryption needs backup-sse=%s", SSEKMS)
	case isTooLong(p.GetSseKey()) || !sseKeyPattern.MatchString(p.GetSseKey()):
		return Errorf(Code_BAD_REQUEST, "the key for server-side encryption must be the id, alias or ARN of a key")
	}
	return nil
}

// HasSameTarget reports whether two policies name the same directory or bucket. Either may be nil.
func (p *BackupPolicy) HasSameTarget(other *BackupPolicy) bool {
	return p.GetTarget() == other.GetTarget() && p.GetEndpoint() == other.GetEndpoint()
}

// HasSameAccess reports whether two policies name the same target, with the same options. Either may be nil.
func (p *BackupPolicy) HasSameAccess(other *BackupPolicy) bool {
	hasSameEncryption := p.GetSse() == other.GetSse() && p.GetSseKey() == other.GetSseKey()
	return p.HasSameTarget(other) && p.GetRegion() == other.GetRegion() && hasSameEncryption
}

// HasBucketOptions reports whether the policy names a region or server-side encryption. p may be nil.
func (p *BackupPolicy) HasBucketOptions() bool { return p.GetRegion() != "" || p.GetSse() != "" }

// RemoveTarget removes the target, with its endpoint and its options.
func (p *BackupPolicy) RemoveTarget() {
	p.Target, p.Endpoint = "", ""
	p.Region, p.Sse, p.SseKey = "", "", ""
}
