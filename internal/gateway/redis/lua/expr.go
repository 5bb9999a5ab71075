package lua

import (
	"math"

	"github.com/yuin/gopher-lua/ast"
)

func (r *run) expr(e ast.Expr, s *scope) Value {
	r.step(1)
	r.enter()
	defer r.leave()
	return r.chargeString(r.eval(e, s))
}

// chargeString counts the steps that comparing, converting or hashing a long string takes.
func (r *run) chargeString(v Value) Value {
	if text, ok := v.(string); ok {
		r.step(len(text) / 256)
	}
	return v
}

func (r *run) eval(e ast.Expr, s *scope) Value {
	switch e := e.(type) {
	case *ast.NilExpr:
		return nil
	case *ast.TrueExpr:
		return true
	case *ast.FalseExpr:
		return false
	case *ast.NumberExpr:
		n, ok := toNumber(e.Value)
		if !ok {
			Abort("line %d: malformed number", e.Line())
		}
		return n
	case *ast.StringExpr:
		return e.Value
	case *ast.IdentExpr:
		if found := s.find(e.Value); found != nil {
			return found.value
		}
		v := r.globals[e.Value]
		if v == nil {
			Abort("line %d: Script attempted to access nonexistent or unsupported global variable '%s'", e.Line(), e.Value)
		}
		return v
	case *ast.AttrGetExpr:
		return r.index(e, s)
	case *ast.TableExpr:
		return r.table(e, s)
	case *ast.FuncCallExpr:
		return first(r.call(e, s))
	case *ast.FunctionExpr:
		return r.closure(e, s)
	case *ast.LogicalOpExpr:
		left := r.expr(e.Lhs, s)
		if isTruthy(left) == (e.Operator == "or") {
			return left
		}
		return r.expr(e.Rhs, s)
	case *ast.UnaryNotOpExpr:
		return !isTruthy(r.expr(e.Expr, s))
	case *ast.UnaryMinusOpExpr:
		return checkZero(e, -r.number(e.Expr, s))
	case *ast.UnaryLenOpExpr:
		switch v := r.expr(e.Expr, s).(type) {
		case string:
			return float64(len(v))
		case *Table:
			return float64(v.length())
		}
		Abort("attempt to get the length of a value that has none")
	case *ast.StringConcatOpExpr:
		return r.join(r.expr(e.Lhs, s), r.expr(e.Rhs, s))
	case *ast.ArithmeticOpExpr:
		a, b := r.operands(e.Lhs, e.Rhs, s)
		return checkZero(e, r.arithmetic(e.Operator, operand(e.Lhs, a), operand(e.Rhs, b)))
	case *ast.RelationalOpExpr:
		a, b := r.operands(e.Lhs, e.Rhs, s)
		return compare(e.Operator, a, b)
	}
	Abort("line %d: this expression is not supported", e.Line())
	return nil
}

func (r *run) index(e *ast.AttrGetExpr, s *scope) Value {
	object, key := r.operands(e.Object, e.Key, s)
	t, ok := object.(*Table)
	if !ok {
		Abort("line %d: attempt to index %s, which is not a table", e.Line(), describe(e.Object))
	}
	v := t.Get(key)
	if v == nil && t.library != "" {
		Abort("line %d: %s.%v is not supported", e.Line(), t.library, key)
	}
	return v
}

// operands evaluates two expressions in order.
func (r *run) operands(left, right ast.Expr, s *scope) (a, b Value) {
	a, b = r.expr(left, s), r.expr(right, s)
	r.checkUnchanged(left, a, s)
	return a, b
}

// checkUnchanged aborts if e is a local variable that no longer has the value that was read. Lua reads
// some local variables only when it uses them.
func (r *run) checkUnchanged(e ast.Expr, read Value, s *scope) {
	if name, ok := e.(*ast.IdentExpr); ok && read == read { //nolint:staticcheck // NaN differs from itself
		if found := s.find(name.Value); found != nil && found.value != read {
			Abort("line %d: changing %s within an expression that uses it is not supported", e.Line(), name.Value)
		}
	}
}

// checkZero returns the result of e. Lua computes constant expressions beforehand, and then confuses
// -0 with any other zero of the function.
func checkZero(e ast.Expr, n float64) float64 {
	if n == 0 && math.Signbit(n) && isConstant(e) {
		Abort("line %d: the constant -0 is not supported", e.Line())
	}
	return n
}

func isConstant(e ast.Expr) bool {
	switch e := e.(type) {
	case *ast.NumberExpr:
		return true
	case *ast.UnaryMinusOpExpr:
		return isConstant(e.Expr)
	case *ast.ArithmeticOpExpr:
		return isConstant(e.Rhs) && isConstant(e.Lhs)
	}
	return false
}

func (r *run) table(e *ast.TableExpr, s *scope) *Table {
	r.chargeMemory(64)
	t := &Table{}
	var list []Value
	for i, field := range e.Fields {
		switch {
		case field.Key != nil:
			r.set(t, r.expr(field.Key, s), r.expr(field.Value, s))
		case i < len(e.Fields)-1:
			list = append(list, r.expr(field.Value, s))
		default:
			list = append(list, r.exprs([]ast.Expr{field.Value}, s)...)
		}
	}
	t.scattered = len(t.list) > 0 || t.sparse > 0
	for i, v := range list {
		if t.Get(float64(i+1)) != nil {
			Abort("line %d: a table that names the index %d twice is not supported", e.Line(), i+1)
		}
		r.set(t, float64(i+1), v)
	}
	return t
}

// number returns the value of an expression that has to be a number.
func (r *run) number(e ast.Expr, s *scope) float64 { return operand(e, r.expr(e, s)) }

// operand returns v, the value of e, as a number.
func operand(e ast.Expr, v Value) float64 {
	n, ok := toNumber(v)
	if !ok {
		Abort("line %d: attempt to perform arithmetic on %s, which is not a number", e.Line(), describe(e))
	}
	return n
}

func (r *run) join(a, b Value) string {
	left, ok1 := ToString(a)
	right, ok2 := ToString(b)
	if !ok1 || !ok2 {
		Abort("attempt to concatenate a value that is neither a string nor a number")
	}
	r.chargeMemory(len(left) + len(right))
	return left + right
}

func (r *run) arithmetic(operator string, a, b float64) float64 {
	switch operator {
	case "+":
		return a + b
	case "-":
		return a - b
	case "*":
		return a * b
	case "/":
		return a / b
	case "%":
		return a - float64(math.Floor(a/b)*b) // the conversion forbids a fused operation
	}
	return r.pow(a, b)
}

func compare(operator string, a, b Value) bool {
	switch operator {
	case "==":
		return a == b
	case "~=":
		return a != b
	}
	switch a := a.(type) {
	case float64:
		if b, ok := b.(float64); ok {
			return ordered(operator, a < b, a == b, a > b)
		}
	case string:
		if b, ok := b.(string); ok {
			return ordered(operator, a < b, a == b, a > b)
		}
	}
	Abort("attempt to compare %s with %s", typeOf(a), typeOf(b))
	return false
}

func ordered(operator string, less, same, more bool) bool {
	switch operator {
	case "<":
		return less
	case "<=":
		return less || same
	case ">":
		return more
	}
	return more || same
}
