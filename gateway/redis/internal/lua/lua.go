// Package lua runs the short Lua scripts that Redis clients send. Scripts are untrusted, so their
// time and memory are bounded. The package implements the subset of Lua 5.1 that such scripts use:
// no metatables, methods, varargs or coroutines. Where its behaviour would differ from Redis's Lua,
// it aborts the script with an error that pcall does not catch.
//
// Complete interpreters for Go bound neither the memory of a script nor the time of one call of
// their libraries.
package lua

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/yuin/gopher-lua/ast"
	"github.com/yuin/gopher-lua/parse"
)

const (
	// SourceBytesMax bounds the length of a script's source.
	SourceBytesMax = 64 << 10
	// stepsMax bounds the statements and expressions that a script evaluates, and so limits its run
	// time to milliseconds.
	stepsMax = 200_000
	// memoryMax bounds the total bytes that a script allocates, including garbage.
	memoryMax = 16 << 20
	// depthMax bounds nested expressions, blocks and calls, and with them the stack.
	depthMax = 1000
	// localsMax bounds the local variables in scope, because name lookup is a linear search.
	localsMax = 200
)

// Value is nil, a bool, a float64, a string, a *Table or a *Func.
type Value any

// Func is a Lua function. It fails by panicking with an *Error; see Raise, Fail and Abort.
type Func struct{ Call func(args []Value) []Value }

// Script is a parsed script. It may run concurrently.
type Script struct{ stmts []ast.Stmt }

// Parse parses the source of a script.
func Parse(src string) (*Script, error) {
	if len(src) > SourceBytesMax {
		return nil, fmt.Errorf("the script has more than %d bytes", SourceBytesMax)
	}
	stmts, err := parse.Parse(strings.NewReader(src), "script")
	if err != nil {
		return nil, errors.New(strings.Join(strings.Fields(err.Error()), " "))
	}
	return &Script{stmts}, nil
}

// Usage is the number of steps and allocated bytes of one run.
type Usage struct{ Steps, Bytes int }

// Run runs the script with the library and the given globals, and returns its first result. The
// error is an *Error.
func (s *Script) Run(globals map[string]Value) (v Value, used Usage, err error) {
	r := &run{}
	r.globals = r.globalFunctions()
	maps.Copy(r.globals, globals)
	defer func() {
		used = Usage{min(r.steps, stepsMax), min(r.memory, memoryMax)}
		if p := recover(); p != nil {
			raised, ok := p.(*Error)
			if !ok {
				panic(p)
			}
			v, err = nil, raised
		}
	}()
	return firstValue(r.execFunctionBody(s.stmts, nil)), used, nil
}

// execFunctionBody runs the statements of a function and returns its results.
func (r *run) execFunctionBody(stmts []ast.Stmt, s *scope) []Value {
	f, results := r.execBlock(stmts, s)
	if f == broke {
		Abort(ReasonSyntax, "no loop to break")
	}
	return results
}

// run is the interpreter's state during one run of a script.
type run struct {
	globals       map[string]Value
	steps, memory int
	depth         int
	line          int // source line of the current call; 0 if pcall made the call
}

func (r *run) chargeSteps(n int) {
	if r.steps += n; r.steps > stepsMax {
		Abort(ReasonSteps, "the script takes too long")
	}
}

// chargeMemory counts n bytes before they are allocated, and aborts the script beyond memoryMax.
func (r *run) chargeMemory(n int) {
	if r.memory += n; n < 0 || r.memory > memoryMax {
		Abort(ReasonMemory, "the script needs too much memory")
	}
}

// scope is a linked list of local variables, the most recently declared first.
type scope struct {
	name  string
	value Value
	up    *scope
	count int
}

func (s *scope) find(name string) *scope {
	for s != nil && s.name != name {
		s = s.up
	}
	return s
}

func (r *run) declareLocal(name string, v Value, up *scope) *scope {
	r.chargeMemory(64)
	count := 1
	if up != nil {
		count += up.count
	}
	if count > localsMax {
		Abort(ReasonDepth, "the script has too many local variables")
	}
	return &scope{name, v, up, count}
}

// flow is the way in which a statement ended: normally, by break or by return.
type flow int

const (
	normal flow = iota
	broke
	returned
)

func (r *run) execBlock(stmts []ast.Stmt, s *scope) (flow, []Value) {
	r.enterNesting()
	defer r.leaveNesting()
	for _, stmt := range stmts {
		r.chargeSteps(1)
		if local, ok := stmt.(*ast.LocalAssignStmt); ok {
			s = r.execLocal(local, s)
			continue
		}
		if f, results := r.execStmt(stmt, s); f != normal {
			return f, results
		}
	}
	return normal, nil
}

func (r *run) enterNesting() {
	if r.depth++; r.depth > depthMax {
		Abort(ReasonDepth, "the script is nested too deeply")
	}
}

func (r *run) leaveNesting() { r.depth-- }

func (r *run) execLocal(stmt *ast.LocalAssignStmt, s *scope) *scope {
	if stmt.LastLine() != 0 { // the parser sets that only for "local function", which may call itself
		s = r.declareLocal(stmt.Names[0], nil, s)
		s.value = r.evalExpr(stmt.Exprs[0], s)
		return s
	}
	values := r.evalExprList(stmt.Exprs, s)
	for i, name := range stmt.Names {
		s = r.declareLocal(name, ValueAt(values, i), s)
	}
	return s
}

func (r *run) execStmt(stmt ast.Stmt, s *scope) (flow, []Value) {
	switch stmt := stmt.(type) {
	case *ast.AssignStmt:
		r.execAssign(stmt, s)
	case *ast.FuncCallStmt:
		r.evalCall(stmt.Expr.(*ast.FuncCallExpr), s)
	case *ast.DoBlockStmt:
		return r.execBlock(stmt.Stmts, s)
	case *ast.IfStmt:
		if isTruthy(r.evalExpr(stmt.Condition, s)) {
			return r.execBlock(stmt.Then, s)
		}
		return r.execBlock(stmt.Else, s)
	case *ast.ReturnStmt:
		return returned, r.evalExprList(stmt.Exprs, s)
	case *ast.BreakStmt:
		return broke, nil
	case *ast.WhileStmt:
		return r.execLoop(func() (bool, flow, []Value) {
			if !isTruthy(r.evalExpr(stmt.Condition, s)) {
				return false, normal, nil
			}
			f, results := r.execBlock(stmt.Stmts, s)
			return true, f, results
		})
	case *ast.NumberForStmt:
		return r.execNumericFor(stmt, s)
	case *ast.GenericForStmt:
		return r.execGenericFor(stmt, s)
	default:
		Abort(ReasonSyntax, "line %d: this statement is not supported", stmt.Line())
	}
	return normal, nil
}

// execLoop runs a body until it reports that the loop is over.
func (r *run) execLoop(body func() (more bool, f flow, results []Value)) (flow, []Value) {
	for {
		r.chargeSteps(1)
		switch more, f, results := body(); {
		case f == returned:
			return f, results
		case !more || f == broke:
			return normal, nil
		}
	}
}

func (r *run) execNumericFor(stmt *ast.NumberForStmt, s *scope) (flow, []Value) {
	i, limit, by := r.evalNumber(stmt.Init, s), r.evalNumber(stmt.Limit, s), 1.0
	if stmt.Step != nil {
		by = r.evalNumber(stmt.Step, s)
	}
	i -= by // Lua first subtracts the step and adds it again, which may round
	return r.execLoop(func() (bool, flow, []Value) {
		if i += by; !(by > 0 && i <= limit || !(by > 0) && limit <= i) {
			return false, normal, nil
		}
		f, results := r.execBlock(stmt.Stmts, r.declareLocal(stmt.Name, i, s))
		return true, f, results
	})
}

// execGenericFor runs a for loop over an iterator, such as the result of pairs or ipairs.
func (r *run) execGenericFor(stmt *ast.GenericForStmt, s *scope) (flow, []Value) {
	iterator := r.evalExprList(stmt.Exprs, s)
	next, state, key := mustBeFunction(ValueAt(iterator, 0)), ValueAt(iterator, 1), ValueAt(iterator, 2)
	return r.execLoop(func() (bool, flow, []Value) {
		values := next.Call([]Value{state, key})
		if key = ValueAt(values, 0); key == nil {
			return false, normal, nil
		}
		inner := s
		for i, name := range stmt.Names {
			inner = r.declareLocal(name, ValueAt(values, i), inner)
		}
		f, results := r.execBlock(stmt.Stmts, inner)
		return true, f, results
	})
}

// execAssign evaluates the targets, then the values, and assigns from right to left, as Lua does.
func (r *run) execAssign(stmt *ast.AssignStmt, s *scope) {
	setters := make([]func(Value), len(stmt.Lhs))
	for i, target := range stmt.Lhs {
		r.chargeSteps(1)
		switch target := target.(type) {
		case *ast.IdentExpr:
			found := s.find(target.Value)
			setters[i] = func(v Value) {
				if found == nil {
					Fail("Script attempted to create global variable '%s'", target.Value)
				}
				found.value = v
			}
		case *ast.AttrGetExpr:
			object, key := r.evalOperands(target.Object, target.Key, s)
			setters[i] = func(v Value) {
				t, ok := object.(*Table)
				if !ok {
					Fail("line %d: attempt to index a value that is not a table", target.Line())
				}
				if len(setters) == 1 { // with several targets, an earlier assignment may have changed the variables
					r.abortIfLocalChanged(target.Object, object, s)
					r.abortIfLocalChanged(target.Key, key, s)
				}
				r.setTableField(t, key, v)
			}
		default:
			Abort(ReasonSyntax, "line %d: this cannot be assigned to", target.Line())
		}
	}
	values := r.evalExprList(stmt.Rhs, s)
	for i, set := range slices.Backward(setters) {
		set(ValueAt(values, i))
	}
}

func (r *run) setTableField(t *Table, key, v Value) {
	r.chargeMemory(64)
	t.Set(key, v)
}

// evalExprList returns the values of a list of expressions. A call at its end adds all its results.
func (r *run) evalExprList(list []ast.Expr, s *scope) []Value {
	values := make([]Value, 0, len(list))
	for i, e := range list {
		if call, ok := e.(*ast.FuncCallExpr); ok && i == len(list)-1 && !call.AdjustRet {
			return append(values, r.evalCall(call, s)...)
		}
		values = append(values, r.evalExpr(e, s))
	}
	return values
}

// ValueAt returns list[i], or nil if the list is too short.
func ValueAt(list []Value, i int) Value {
	if i < len(list) {
		return list[i]
	}
	return nil
}

func firstValue(list []Value) Value { return ValueAt(list, 0) }

func isTruthy(v Value) bool { return v != nil && v != false }

func mustBeFunction(v Value) *Func {
	f, ok := v.(*Func)
	if !ok {
		Fail("attempt to call a value that is not a function")
	}
	return f
}

func (r *run) evalCall(e *ast.FuncCallExpr, s *scope) []Value {
	if e.Func == nil {
		Abort(ReasonSyntax, "line %d: methods are not supported", e.Line())
	}
	f, ok := r.evalExpr(e.Func, s).(*Func)
	args := r.evalExprList(e.Args, s)
	if !ok {
		Fail("line %d: attempt to call %s, which is not a function", e.Line(), describeExpr(e.Func))
	}
	r.chargeSteps(1 + len(args))
	r.enterNesting()
	defer r.leaveNesting()
	r.line = e.Line()
	results := f.Call(args)
	r.chargeSteps(len(results))
	for _, v := range results {
		r.chargeString(v)
	}
	return results
}

// describeExpr returns the name of a variable or field for an error message, or "a value".
func describeExpr(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.IdentExpr:
		return e.Value
	case *ast.AttrGetExpr:
		if key, ok := e.Key.(*ast.StringExpr); ok {
			return describeExpr(e.Object) + "." + key.Value
		}
	}
	return "a value"
}

func (r *run) newClosure(e *ast.FunctionExpr, s *scope) *Func {
	if e.ParList.HasVargs {
		Abort(ReasonSyntax, "line %d: '...' is not supported", e.Line())
	}
	return &Func{func(args []Value) []Value {
		inner := s
		for i, name := range e.ParList.Names {
			inner = r.declareLocal(name, ValueAt(args, i), inner)
		}
		return r.execFunctionBody(e.Stmts, inner)
	}}
}
