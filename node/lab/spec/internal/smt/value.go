package smt

import (
	"fmt"
	"go/constant"
	"go/token"
	"go/types"
	"math/big"
	"slices"
	"strings"
)

// A value is the symbolic form of a Go value. It is a term, a record or a table, and it is never
// modified. Only terms reach the solver, which therefore needs no theory of arrays or data types.
type (
	value any
	// term is an expression in SMT-LIB. It represents a boolean, a number or a name.
	term = string
	// record represents the fields of a struct or the arguments of a call, in their order.
	record []value
	// table represents a map, or a function in Settings.
	table func(key value) value
)

func apply(operator string, operands ...term) term {
	if len(operands) == 0 {
		return operator
	}
	return "(" + operator + " " + strings.Join(operands, " ") + ")"
}

// sortOf returns the sort that represents a basic type, or the empty string if there is none.
func sortOf(t types.Type) string {
	basic, ok := t.Underlying().(*types.Basic)
	if !ok {
		return ""
	}
	if named, ok := t.(*types.Named); ok && basic.Info()&types.IsUnsigned != 0 {
		return "Name." + named.Obj().Name()
	}
	switch basic.Kind() {
	case types.Bool, types.UntypedBool:
		return "Bool"
	case types.Int, types.Int64:
		return "Int"
	case types.Float64:
		return "Real"
	default:
		return ""
	}
}

func isNumber(t types.Type) bool { return sortOf(t) == "Int" || sortOf(t) == "Real" }

// constant translates a constant, whose value the type checker has computed.
func (s *Spec) constant(at token.Pos, t types.Type, c constant.Value) term {
	if sortOf(t) == "Bool" {
		return c.ExactString()
	}
	number, ok := new(big.Rat).SetString(c.ExactString())
	if !ok || !isNumber(t) {
		panic(s.refuse(at, "a constant of type %s is not supported", t))
	}
	magnitude := new(big.Int).Abs(number.Num()).String()
	if sortOf(t) == "Real" {
		magnitude = fmt.Sprintf("(/ %s.0 %s.0)", magnitude, number.Denom())
	}
	if number.Sign() < 0 {
		return apply("-", magnitude)
	}
	return magnitude
}

// tupleStruct returns a struct type with one field for each parameter.
func tupleStruct(params *types.Tuple) *types.Struct {
	var fields []*types.Var
	for i := range params.Len() {
		name := fmt.Sprint(i, params.At(i).Name()) // The number distinguishes unnamed parameters.
		fields = append(fields, types.NewField(token.NoPos, nil, name, params.At(i).Type(), false))
	}
	return types.NewStruct(fields, nil)
}

// leaf describes one term within a value.
type leaf struct {
	path     string // The fields that lead to the term, separated by dots.
	sort     string
	keys     []term // The keys of the tables that contain the term.
	keySorts []string
}

// build returns a value of type t, and calls fill for each term in that value.
func (s *Spec) build(t types.Type, at leaf, fill func(leaf) term) value {
	tableOf := func(key, element types.Type) table {
		sorts := flatten(s.build(key, leaf{}, func(l leaf) term { return l.sort }))
		return func(key value) value {
			inner := at
			inner.keys = slices.Concat(at.keys, flatten(key))
			inner.keySorts = slices.Concat(at.keySorts, sorts)
			return s.build(element, inner, fill)
		}
	}
	switch u := t.Underlying().(type) {
	case *types.Struct:
		r := make(record, u.NumFields())
		for i := range r {
			inner := at
			inner.path += "." + u.Field(i).Name()
			if !s.isMonitor(u.Field(i)) {
				r[i] = s.build(u.Field(i).Type(), inner, fill)
			}
		}
		return r
	case *types.Map:
		return tableOf(u.Key(), u.Elem())
	case *types.Signature:
		return tableOf(tupleStruct(u.Params()), u.Results().At(0).Type())
	}
	at.sort = sortOf(t)
	return fill(at)
}

// zero returns the zero value of a type. The zero of a name is one name about which nothing else is
// known.
func (s *Spec) zero(t types.Type) value {
	return s.build(t, leaf{}, func(l leaf) term {
		if zero, ok := map[string]term{"Bool": "false", "Int": "0", "Real": "0.0"}[l.sort]; ok {
			return zero
		}
		return "zero." + l.sort
	})
}

// flatten returns the terms of a value that contains no table.
func flatten(v value) (terms []term) {
	r, ok := v.(record)
	if !ok {
		return []term{v.(term)}
	}
	for _, field := range r {
		terms = append(terms, flatten(field)...)
	}
	return terms
}

// equal compares two values that contain no table.
func equal(a, b value) term {
	var equations []term
	others := flatten(b)
	for i, t := range flatten(a) {
		equations = append(equations, apply("=", t, others[i]))
	}
	switch len(equations) {
	case 0:
		return "true"
	case 1:
		return equations[0]
	}
	return apply("and", equations...)
}

// choose returns a value that equals a if the condition is true, and b otherwise.
func choose(condition term, a, b value) value {
	if condition == "true" {
		return a
	}
	switch a := a.(type) {
	case record:
		r := make(record, len(a))
		for i := range r {
			r[i] = choose(condition, a[i], b.(record)[i])
		}
		return r
	case table:
		return table(func(key value) value { return choose(condition, a(key), b.(table)(key)) })
	}
	return apply("ite", condition, a.(term), b.(term))
}

// replace returns a copy of v in which the field at the given path has another value.
func replace(v value, path []int, field value) value {
	if len(path) == 0 {
		return field
	}
	r := slices.Clone(v.(record))
	r[path[0]] = replace(r[path[0]], path[1:], field)
	return r
}
