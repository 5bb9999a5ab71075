package lua

import (
	"math"
	"slices"

	"github.com/yuin/gopher-lua/ast"
)

func (r *run) evalExpr(e ast.Expr, s *scope) Value {
	r.chargeSteps(1)
	r.enterNesting()
	defer r.leaveNesting()
	return r.chargeString(r.evalUncharged(e, s))
}

// chargeString counts the steps that comparing, converting or hashing a long string takes.
func (r *run) chargeString(v Value) Value {
	if text, ok := v.(string); ok {
		r.chargeSteps(len(text) / 256)
	}
	return v
}

func (r *run) evalUncharged(e ast.Expr, s *scope) Value {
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
			Abort(ReasonSyntax, "line %d: malformed number", e.Line())
		}
		return n
	case *ast.StringExpr:
		return e.Value
	case *ast.IdentExpr:
		if found := s.find(e.Value); found != nil {
			return found.value
		}
		return r.evalGlobal(e)
	case *ast.AttrGetExpr:
		return r.evalIndex(e, s)
	case *ast.TableExpr:
		return r.evalTable(e, s)
	case *ast.FuncCallExpr:
		return firstValue(r.evalCall(e, s))
	case *ast.FunctionExpr:
		return r.newClosure(e, s)
	case *ast.LogicalOpExpr:
		left := r.evalExpr(e.Lhs, s)
		if isTruthy(left) == (e.Operator == "or") {
			return left
		}
		return r.evalExpr(e.Rhs, s)
	case *ast.UnaryNotOpExpr:
		return !isTruthy(r.evalExpr(e.Expr, s))
	case *ast.UnaryMinusOpExpr:
		return checkConstantZero(e, -r.evalNumber(e.Expr, s))
	case *ast.UnaryLenOpExpr:
		switch v := r.evalExpr(e.Expr, s).(type) {
		case string:
			return float64(len(v))
		case *Table:
			return float64(v.length())
		}
		Fail("attempt to get the length of a value that has none")
	case *ast.StringConcatOpExpr:
		return r.concat(r.evalExpr(e.Lhs, s), r.evalExpr(e.Rhs, s))
	case *ast.ArithmeticOpExpr:
		a, b := r.evalOperands(e.Lhs, e.Rhs, s)
		return checkConstantZero(e, r.arithmetic(e.Operator, numericOperand(e.Lhs, a), numericOperand(e.Rhs, b)))
	case *ast.RelationalOpExpr:
		a, b := r.evalOperands(e.Lhs, e.Rhs, s)
		return compare(e.Operator, a, b)
	}
	Abort(ReasonSyntax, "line %d: this expression is not supported", e.Line())
	return nil
}

func (r *run) evalGlobal(e *ast.IdentExpr) Value {
	v := r.globals[e.Value]
	switch {
	case v != nil:
	case slices.Contains(missing, e.Value):
		Abort(reasonForMissing(e.Value), "line %d: %s is not supported", e.Line(), e.Value)
	default:
		Fail("line %d: Script attempted to access nonexistent global variable '%s'", e.Line(), e.Value)
	}
	return v
}

func (r *run) evalIndex(e *ast.AttrGetExpr, s *scope) Value {
	object, key := r.evalOperands(e.Object, e.Key, s)
	if _, ok := object.(string); ok {
		Abort(ReasonSyntax, "line %d: the fields of a string are not supported", e.Line())
	}
	t, ok := object.(*Table)
	if !ok {
		Fail("line %d: attempt to index %s, which is not a table", e.Line(), describeExpr(e.Object))
	}
	v := t.Get(key)
	if v == nil && t.library != "" {
		field, _ := key.(string)
		Abort(reasonForMissing(t.library+"."+field), "line %d: %s.%s is not supported", e.Line(), t.library, field)
	}
	return v
}

// evalOperands evaluates two expressions in order.
func (r *run) evalOperands(left, right ast.Expr, s *scope) (a, b Value) {
	a, b = r.evalExpr(left, s), r.evalExpr(right, s)
	r.abortIfLocalChanged(left, a, s)
	return a, b
}

// abortIfLocalChanged aborts if e is a local variable that no longer has the value that was read.
// Lua reads some local variables only when it uses them.
func (r *run) abortIfLocalChanged(e ast.Expr, read Value, s *scope) {
	if name, ok := e.(*ast.IdentExpr); ok && read == read { //nolint:staticcheck // NaN differs from itself
		if found := s.find(name.Value); found != nil && found.value != read {
			Abort(ReasonSyntax, "line %d: changing %s within an expression that uses it is not supported", e.Line(), name.Value)
		}
	}
}

// checkConstantZero returns n, the result of e, but aborts the script if e is the constant -0.
// Lua computes constant expressions at compile time, and then confuses -0 with any other zero
// constant of the function.
func checkConstantZero(e ast.Expr, n float64) float64 {
	if n == 0 && math.Signbit(n) && isConstant(e) {
		Abort(ReasonNumber, "line %d: the constant -0 is not supported", e.Line())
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

func (r *run) evalTable(e *ast.TableExpr, s *scope) *Table {
	r.chargeMemory(64)
	t := &Table{}
	var list []Value
	for i, field := range e.Fields {
		switch {
		case field.Key != nil:
			r.setTableField(t, r.evalExpr(field.Key, s), r.evalExpr(field.Value, s))
		case i < len(e.Fields)-1:
			list = append(list, r.evalExpr(field.Value, s))
		default:
			list = append(list, r.evalExprList([]ast.Expr{field.Value}, s)...)
		}
	}
	t.scattered = len(t.list) > 0 || t.sparse > 0
	for i, v := range list {
		if t.Get(float64(i+1)) != nil {
			Abort(ReasonTableOrder, "line %d: a table that names the index %d twice is not supported", e.Line(), i+1)
		}
		r.setTableField(t, float64(i+1), v)
	}
	return t
}

// evalNumber returns the value of an expression that has to be a number.
func (r *run) evalNumber(e ast.Expr, s *scope) float64 { return numericOperand(e, r.evalExpr(e, s)) }

// numericOperand returns v, the value of e, as a number.
func numericOperand(e ast.Expr, v Value) float64 {
	n, ok := toNumber(v)
	if !ok {
		Fail("line %d: attempt to perform arithmetic on %s, which is not a number", e.Line(), describeExpr(e))
	}
	return n
}

func (r *run) concat(a, b Value) string {
	left, ok1 := ToString(a)
	right, ok2 := ToString(b)
	if !ok1 || !ok2 {
		Fail("attempt to concatenate a value that is neither a string nor a number")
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
			return applyOrderOperator(operator, a < b, a == b, a > b)
		}
	case string:
		if b, ok := b.(string); ok {
			return applyOrderOperator(operator, a < b, a == b, a > b)
		}
	}
	Fail("attempt to compare %s with %s", typeOf(a), typeOf(b))
	return false
}

func applyOrderOperator(operator string, less, same, more bool) bool {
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
