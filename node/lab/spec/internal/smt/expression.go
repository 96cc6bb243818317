package smt

import (
	"go/ast"
	"go/constant"
	"go/token"
	"go/types"
	"slices"
)

// eval returns the value of an expression in the current state.
func (q *query) eval(e ast.Expr, vars scope) value {
	t := q.info.TypeOf(e)
	q.checkType(e.Pos(), t)
	if c := q.info.Types[e].Value; c != nil {
		return q.constant(e.Pos(), t, c)
	}
	var v value
	switch e := e.(type) {
	case *ast.ParenExpr:
		v = q.eval(e.X, vars)
	case *ast.Ident:
		v = vars[q.info.Uses[e]]
	case *ast.SelectorExpr:
		if q.statePath(e) != nil && containsMap(t) {
			panic(q.refuse(e.Pos(), "a map of the state may only be indexed"))
		}
		v = q.container(e, vars)
	case *ast.IndexExpr:
		v = q.container(e.X, vars).(table)(q.eval(e.Index, vars))
	case *ast.CompositeLit:
		v = q.literal(e, vars)
	case *ast.UnaryExpr:
		v = q.unary(e, vars)
	case *ast.BinaryExpr:
		v = q.binary(e, vars)
	case *ast.CallExpr:
		v = q.evalCall(e, vars)
	}
	if v == nil {
		panic(q.refuse(e.Pos(), "the expression %s is not supported", types.ExprString(e)))
	}
	return v
}

// container is like eval, but it also returns the maps and functions of the state.
func (q *query) container(e ast.Expr, vars scope) value {
	if path := q.statePath(e); path != nil {
		return q.field(e, q.state, path)
	}
	if selector, ok := e.(*ast.SelectorExpr); ok {
		return q.field(e, q.eval(selector.X, vars), q.info.Selections[selector].Index())
	}
	return q.eval(e, vars)
}

// statePath returns the indices that lead to the field if e has the form s.f, and nil otherwise.
func (q *query) statePath(e ast.Expr) []int {
	selector, ok := e.(*ast.SelectorExpr)
	if !ok || !q.isReceiver(selector.X) || q.info.Selections[selector].Kind() != types.FieldVal {
		return nil
	}
	return q.info.Selections[selector].Index()
}

func (q *query) isReceiver(e ast.Expr) bool {
	name, ok := e.(*ast.Ident)
	return ok && q.info.Uses[name] == q.stack[len(q.stack)-1].Signature().Recv()
}

func (q *query) field(e ast.Expr, v value, path []int) value {
	for _, i := range path {
		v = v.(record)[i]
		if v == nil {
			panic(q.refuse(e.Pos(), "an assumption may read only the settings"))
		}
	}
	return v
}

// literal returns the value of a struct literal. Like the other helpers of eval, it returns nil if
// the expression is not supported.
func (q *query) literal(e *ast.CompositeLit, vars scope) value {
	t, ok := q.info.TypeOf(e).Underlying().(*types.Struct)
	if !ok {
		return nil
	}
	r := q.zero(t).(record)
	for i, element := range e.Elts {
		if keyed, ok := element.(*ast.KeyValueExpr); ok {
			field := q.info.Uses[keyed.Key.(*ast.Ident)].(*types.Var)
			i = slices.Index(slices.Collect(t.Fields()), field)
			element = keyed.Value
		}
		r[i] = q.eval(element, vars)
	}
	return r
}

func (q *query) unary(e *ast.UnaryExpr, vars scope) value {
	switch {
	case e.Op == token.NOT:
		return apply("not", q.eval(e.X, vars).(term))
	case e.Op == token.SUB && isNumber(q.info.TypeOf(e)):
		return apply("-", q.eval(e.X, vars).(term))
	}
	return nil
}

func (q *query) binary(e *ast.BinaryExpr, vars scope) value {
	x := q.eval(e.X, vars)
	y := q.eval(e.Y, vars)
	switch e.Op {
	case token.EQL:
		return equal(x, y)
	case token.NEQ:
		return apply("not", equal(x, y))
	case token.LAND:
		return apply("and", x.(term), y.(term))
	case token.LOR:
		return apply("or", x.(term), y.(term))
	case token.ADD, token.SUB, token.MUL, token.LSS, token.LEQ, token.GTR, token.GEQ:
		if isNumber(q.info.TypeOf(e.X)) {
			return apply(e.Op.String(), x.(term), y.(term))
		}
		return nil
	default:
		return nil
	}
}

// callee returns the object that a call names. The only methods that it accepts are those of the
// receiver, and Quorum.Has.
func (q *query) callee(e *ast.CallExpr) types.Object {
	switch fun := e.Fun.(type) {
	case *ast.Ident:
		return q.info.Uses[fun]
	case *ast.SelectorExpr:
		method := q.info.Uses[fun.Sel]
		if q.primitive(method) == "Has" {
			if q.info.TypeOf(fun.X).String() == "spec.Quorum" && len(e.Args) == 1 {
				return method
			}
		} else if q.isReceiver(fun.X) {
			return method
		}
	}
	panic(q.refuse(e.Pos(), "a call of %s is not supported", types.ExprString(e.Fun)))
}

func (q *query) evalCall(e *ast.CallExpr, vars scope) value {
	callee := q.callee(e)
	switch q.primitive(callee) {
	case "rule":
		return q.condition(e, vars)
	case "every":
		return q.quantify(e, vars, func(m value) term { return q.has(q.eval(e.Args[0], vars), m) })
	case "all":
		return q.quantify(e, vars, func(k value) term { return q.container(e.Args[0], vars).(table)(k).(term) })
	case "Has":
		return q.has(q.eval(e.Fun.(*ast.SelectorExpr).X, vars), q.eval(e.Args[0], vars))
	}
	var args record
	for _, arg := range e.Args {
		args = append(args, q.eval(arg, vars))
	}
	if i := slices.IndexFunc(q.funcs, func(fn *function) bool { return fn.Func == callee }); i >= 0 {
		return q.call(q.funcs[i], args)
	}
	if q.statePath(e.Fun) != nil {
		return q.container(e.Fun, vars).(table)(args)
	}
	if callee == types.Universe.Lookup("max") && len(args) == 2 && isNumber(q.info.TypeOf(e)) {
		return choose(apply(">", args[0].(term), args[1].(term)), args[0], args[1])
	}
	return nil
}

// condition returns the value of the condition in a call of rule or require.
func (q *query) condition(e *ast.CallExpr, vars scope) term {
	literal, ok := e.Args[0].(*ast.BasicLit)
	if !ok {
		panic(q.refuse(e.Pos(), "the name of a condition must be a string literal"))
	}
	name := constant.StringVal(q.info.Types[literal].Value)
	first, known := q.conditions[name]
	usedElsewhere := known && first != e.Pos()
	isAssumption := slices.ContainsFunc(q.assumptions, func(fn *function) bool { return fn.Name() == name })
	if name == "" || usedElsewhere || isAssumption {
		panic(q.refuse(e.Pos(), "the name %q is empty or already in use", name))
	}
	q.conditions[name] = e.Pos()
	if holds := q.eval(e.Args[1], vars).(term); name != q.waived {
		return holds
	}
	return "true"
}

// quantify translates a call of every or all, whose first argument contains the values for which
// contains is true. The function literal cannot outlive the call, so it sees the current state.
func (q *query) quantify(e *ast.CallExpr, vars scope, contains func(value) term) value {
	literal, ok := e.Args[len(e.Args)-1].(*ast.FuncLit)
	if !ok {
		return nil
	}
	signature := q.info.TypeOf(literal).(*types.Signature)
	q.checkSignature(literal.Pos(), signature)
	return q.forall(signature.Params(), func(args record) term {
		return apply("=>", contains(args[0]), q.result(literal.Body, bind(vars, signature, args)).(term))
	})
}

func (q *query) has(quorum, member value) term {
	q.declare("(declare-fun has (Name.Quorum Name.Member) Bool)")
	return apply("has", quorum.(term), member.(term))
}
