package smt

import (
	"go/ast"
	"go/token"
	"go/types"
	"maps"
	"slices"
)

// scope holds the values of parameters and local variables. It does not contain the receiver.
type scope map[types.Object]value

// call executes a function. A pure function returns its result. A step changes q.state, adds its
// conditions to q.facts, and returns nil.
func (q *query) call(fn *function, args record) value {
	if slices.Contains(q.stack, fn) {
		panic(q.refuse(fn.Pos(), "the recursive function %s is not supported", fn.Name()))
	}
	fn.reached = true
	q.stack = append(q.stack, fn)
	defer func() { q.stack = q.stack[:len(q.stack)-1] }()
	vars := bind(scope{}, fn.Signature(), args)
	if fn.Signature().Results().Len() == 0 {
		q.execute(fn.body, vars, "true")
		return nil
	}
	return q.result(fn.body, vars)
}

// bind returns a copy of a scope that also contains the parameters of a function.
func bind(outer scope, signature *types.Signature, args record) scope {
	vars := maps.Clone(outer)
	for i, arg := range args {
		vars[signature.Params().At(i)] = arg
	}
	return vars
}

// result executes the body of a pure function.
func (q *query) result(body *ast.BlockStmt, vars scope) value {
	for i, stmt := range body.List {
		if ret, ok := stmt.(*ast.ReturnStmt); ok && i == len(body.List)-1 {
			return q.eval(ret.Results[0], vars)
		}
		if !q.define(stmt, vars) {
			panic(q.refuse(stmt.Pos(), "a function with a result may contain only := and a final return"))
		}
	}
	panic(q.refuse(body.Rbrace, "the function must end with a return"))
}

// define executes a statement if it is a definition with :=, and reports whether it is one.
func (q *query) define(stmt ast.Stmt, vars scope) bool {
	def, ok := stmt.(*ast.AssignStmt)
	if !ok || def.Tok != token.DEFINE || len(def.Lhs) != len(def.Rhs) {
		return false
	}
	for i, left := range def.Lhs {
		variable := q.info.Defs[left.(*ast.Ident)]
		if variable == nil {
			panic(q.refuse(left.Pos(), "a variable cannot be assigned again"))
		}
		vars[variable] = q.eval(def.Rhs[i], vars)
	}
	return true
}

// execute executes a block of a step. The block takes effect only if guard is true.
func (q *query) execute(block *ast.BlockStmt, vars scope, guard term) {
	for _, stmt := range block.List {
		switch stmt := stmt.(type) {
		case *ast.AssignStmt:
			if q.define(stmt, vars) || q.assign(stmt, vars, guard) {
				continue
			}
		case *ast.IfStmt:
			if stmt.Init == nil && stmt.Else == nil {
				q.execute(stmt.Body, vars, apply("and", guard, q.eval(stmt.Cond, vars).(term)))
				continue
			}
		case *ast.ExprStmt:
			if call, ok := stmt.X.(*ast.CallExpr); ok && q.primitive(q.callee(call)) == "require" {
				q.facts = append(q.facts, apply("=>", guard, q.condition(call, vars)))
				continue
			}
		}
		panic(q.refuse(stmt.Pos(), "this statement is not supported in a step"))
	}
}

// assign executes an assignment to s.f or s.f[k], and reports whether the statement is one.
func (q *query) assign(stmt *ast.AssignStmt, vars scope, guard term) bool {
	target := stmt.Lhs[0]
	element, isElement := target.(*ast.IndexExpr)
	if isElement {
		target = element.X
	}
	path := q.statePath(target)
	adds := stmt.Tok == token.ADD_ASSIGN && isNumber(q.info.TypeOf(stmt.Lhs[0]))
	supported := stmt.Tok == token.ASSIGN || adds
	if len(stmt.Lhs) != 1 || path == nil || !supported {
		return false
	}
	if q.isSettings(q.lock.Field(path[0])) {
		panic(q.refuse(stmt.Pos(), "the settings cannot be changed"))
	}
	current := q.eval(stmt.Lhs[0], vars)
	next := q.eval(stmt.Rhs[0], vars)
	if adds {
		next = apply("+", current.(term), next.(term))
	}
	old := q.field(target, q.state, path)
	if isElement {
		key := q.eval(element.Index, vars)
		stored := next
		next = table(func(k value) value { return choose(equal(k, key), stored, old.(table)(k)) })
	}
	q.state = replace(q.state, path, choose(guard, next, old)).(record)
	return true
}
