//go:build slow

package smt

import (
	"fmt"
	"reflect"
	"slices"
	"strconv"
)

// The runs use two members. There are therefore four quorums, and no other name is higher.
const members, names = 2, 4

func name(typeName string, n int) term {
	if n == 0 {
		return "zero.Name." + typeName
	}
	return fmt.Sprintf("name%d.%s", n, typeName)
}

// defineNames declares a constant for each name in the runs, and defines the members of each
// quorum.
func defineNames(q *query) {
	for _, typeName := range q.pkg.Scope().Names() {
		if sortOf(q.pkg.Scope().Lookup(typeName).Type()) != "Name."+typeName {
			continue
		}
		all := []term{name(typeName, 0)}
		for n := 1; n < names; n++ {
			q.declare("(declare-const %s Name.%s)", name(typeName, n), typeName)
			all = append(all, name(typeName, n))
		}
		q.facts = append(q.facts, apply("distinct", all...))
	}
	for n := range names {
		in := []term{"false", "false"}
		for m := range members {
			if n>>m&1 != 0 {
				in = append(in, apply("=", "m", name("Member", m)))
			}
		}
		definition := apply("=", q.has(name("Quorum", n), "m"), apply("or", in...))
		q.facts = append(q.facts, apply("forall", "((m Name.Member))", definition))
	}
}

// symbolic converts a Go value. It avoids the translator's helpers, whose errors could cancel out.
func symbolic(v reflect.Value) value {
	switch {
	case v.Kind() == reflect.Bool:
		return strconv.FormatBool(v.Bool())
	case v.CanInt():
		return fmt.Sprintf("(- %d %d)", max(v.Int(), 0), max(-v.Int(), 0))
	case v.CanFloat():
		return fmt.Sprintf("(- %f %f)", max(v.Float(), 0), max(-v.Float(), 0))
	case v.CanUint():
		return name(v.Type().Name(), int(v.Uint()))
	case v.Kind() == reflect.Struct:
		r := make(record, v.NumField())
		for i := range r {
			if v.Type().Field(i).Name != "monitor" {
				r[i] = symbolic(v.Field(i))
			}
		}
		return r
	case v.Kind() == reflect.Map:
		var entries [][2]value
		for key, element := range v.Seq2() {
			entries = append(entries, [2]value{symbolic(key), symbolic(element)})
		}
		return lookup(entries, symbolic(reflect.Zero(v.Type().Elem())))
	}
	return lookup(results(v, nil), symbolic(reflect.Zero(v.Type().Out(0))))
}

// results calls a function of names with all arguments that start with the given ones.
func results(fn reflect.Value, args []reflect.Value) (entries [][2]value) {
	if len(args) == fn.Type().NumIn() {
		var key record
		for _, arg := range args {
			key = append(key, symbolic(arg))
		}
		return [][2]value{{key, symbolic(fn.Call(args)[0])}}
	}
	for n := range names {
		arg := reflect.ValueOf(n).Convert(fn.Type().In(len(args)))
		entries = append(entries, results(fn, append(slices.Clone(args), arg))...)
	}
	return entries
}

// lookup returns a table with the given keys and elements.
func lookup(entries [][2]value, absent value) table {
	return func(key value) value {
		result := absent
		for _, entry := range entries {
			matches := []term{"true", "true"}
			for i, t := range flatten(entry[0]) {
				matches = append(matches, apply("=", t, flatten(key)[i]))
			}
			result = either(apply("and", matches...), entry[1], result)
		}
		return result
	}
}

func either(condition term, a, b value) value {
	switch a := a.(type) {
	case record:
		var r record
		for i := range a {
			r = append(r, either(condition, a[i], b.(record)[i]))
		}
		return r
	case table:
		return table(func(key value) value { return either(condition, a(key), b.(table)(key)) })
	}
	return apply("ite", condition, a.(term), b.(term))
}
