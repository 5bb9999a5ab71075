package lua

import (
	"fmt"
	"slices"
	"strings"
)

// Error is a Lua error that ends a script. Its value is usually a string.
type Error struct {
	Value Value
	// Reason is set if the script was aborted: in Redis it would not have ended there.
	Reason string
	// catchable is set if the script or a command raised the error, with the same value as in Redis.
	catchable bool
}

// IsReply reports whether the error is a table whose field err holds the text of an error reply.
func (e *Error) IsReply() bool {
	t, ok := e.Value.(*Table)
	if ok {
		_, ok = t.Get("err").(string)
	}
	return ok
}

func (e *Error) Error() string {
	v := e.Value
	if e.IsReply() {
		v = v.(*Table).Get("err")
	}
	if text, ok := v.(string); ok {
		return text
	}
	return "the script raised a " + typeOf(v) + " value"
}

// Raise raises an error that pcall catches.
func Raise(v Value) { panic(&Error{Value: v, catchable: true}) }

// Fail raises an error that Redis raises too, but in other words. Within pcall it aborts the script, which could otherwise
// read those words.
func Fail(format string, args ...any) { panic(&Error{Value: fmt.Sprintf(format, args...)}) }

// Abort ends the script where Redis would go on.
func Abort(reason, format string, args ...any) {
	panic(&Error{Value: fmt.Sprintf(format, args...), Reason: reason})
}

// The reasons for which the interpreter aborts a script, apart from those that name a missing function.
const (
	ReasonSteps      = "limit:script-steps"
	ReasonMemory     = "limit:script-memory"
	ReasonDepth      = "limit:script-stack"
	ReasonSyntax     = "lua:syntax"
	ReasonNumber     = "lua:number"
	ReasonTableOrder = "lua:table-order"
	ReasonFormat     = "lua:string.format"
	ReasonPcall      = "lua:pcall"
	ReasonOther      = "lua:other"
)

// missing lists the globals and functions that Redis 8.8 or Valkey has, and this package lacks.
var missing = strings.Fields(`
	_G _VERSION bit cjson cmsgpack collectgarbage coroutine gcinfo getfenv getmetatable load loadstring newproxy os rawequal
	rawget rawset select server setfenv setmetatable struct xpcall
	math.acos math.asin math.atan math.atan2 math.cos math.cosh math.deg math.frexp math.ldexp math.log10 math.mod math.modf
	math.rad math.random math.randomseed math.sin math.sinh math.tan math.tanh
	string.byte string.char string.dump string.find string.gfind string.gmatch string.gsub string.match string.rep string.reverse
	table.foreach table.foreachi table.setn table.sort
	redis.REDIS_VERSION redis.REDIS_VERSION_NUM redis.acl_check_cmd redis.breakpoint redis.debug redis.set_repl redis.setresp`)

// Reasons returns all reasons for which the interpreter aborts a script.
func Reasons() []string {
	reasons := []string{
		ReasonSteps, ReasonMemory, ReasonDepth, ReasonSyntax, ReasonNumber, ReasonTableOrder, ReasonFormat, ReasonPcall, ReasonOther,
	}
	for _, name := range missing {
		reasons = append(reasons, reasonForMissing(name))
	}
	return reasons
}

func reasonForMissing(name string) string {
	if slices.Contains(missing, name) {
		return "lua:" + name
	}
	return ReasonOther
}
