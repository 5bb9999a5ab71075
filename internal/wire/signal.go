package wire

const (
	// SignalBytesMax bounds the payload of a client's signal, and its presence.
	SignalBytesMax = 4 << 10
	// HandlerSignalBytesMax bounds the payload of a handler's signal.
	HandlerSignalBytesMax = 32 << 10
)

// ErrSignalTooLarge is the error for a client's signal or presence beyond SignalBytesMax.
var ErrSignalTooLarge = Errorf(
	Code_VALUE_TOO_LARGE,
	"a signal or a presence has at most %d bytes: send larger values in a call",
	SignalBytesMax,
)

// RoomCallMethod is the method with which a node passes on a call of the app that runs a session's ticks.
const RoomCallMethod = "baton.room.call"
