package wire

import "math/bits"

// Pauses are counted in a histogram. Each bucket is at most an eighth as wide as its
// lower bound, so a few dozen counters give the quantiles of a million moves. The
// buckets are part of the log format.
const pauseSubBits = 3

// PauseIndex returns the bucket of a pause given in microseconds.
func PauseIndex(us uint64) uint32 {
	if us < 2<<pauseSubBits {
		return uint32(us)
	}
	shift := uint(bits.Len64(us)) - pauseSubBits - 1
	return uint32(shift<<pauseSubBits) + uint32(us>>shift)
}

// PauseBucketMax returns the longest pause in a bucket, in microseconds.
func PauseBucketMax(index uint32) uint64 {
	if index < 2<<pauseSubBits {
		return uint64(index)
	}
	shift := uint(index>>pauseSubBits) - 1
	top := uint64(index) - uint64(shift<<pauseSubBits)
	return (top+1)<<shift - 1
}

// PauseQuantile returns the q-quantile (0 to 1) of a job's pauses in microseconds,
// accurate to the width of a bucket. It returns 0 if no pause was recorded.
func PauseQuantile(j *Job, q float64) uint64 {
	var total uint64
	for _, b := range j.GetPauses() {
		total += b.GetCount()
	}
	if total == 0 {
		return 0
	}
	left := uint64(q * float64(total))
	for _, b := range j.GetPauses() {
		if left < b.GetCount() {
			return min(PauseBucketMax(b.GetIndex()), j.GetPauseMaxUs())
		}
		left -= b.GetCount()
	}
	return j.GetPauseMaxUs()
}
