//go:build slow

package smt

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
)

// machine is a *Lock that Go executes.
type machine interface{ Err() error }

// step is a call of a step.
type step struct {
	name string
	args []reflect.Value
}

func newStep(name string, args ...any) step {
	s := step{name: name}
	for _, arg := range args {
		s.args = append(s.args, reflect.ValueOf(arg))
	}
	return s
}

func (s step) applyTo(m machine) machine {
	reflect.ValueOf(m).MethodByName(s.name).Call(s.args)
	return m
}

func (s step) String() string {
	var args []string
	for _, arg := range s.args {
		args = append(args, fmt.Sprint(arg))
	}
	return s.name + "(" + strings.Join(args, ", ") + ")"
}

// walk is a random run of allowed steps.
type walk struct {
	*rand.Rand
	initial func() machine
	steps   []step
}

// replay returns a copy of the current state.
func (w *walk) replay() machine {
	m := w.initial()
	for _, s := range w.steps {
		s.applyTo(m)
	}
	return m
}

// find searches for arguments with which Go allows or refuses a step. An allowed step joins the
// run.
func (w *walk) find(fn *function, allowed bool) (comparison, bool) {
	before := w.replay()
	for range 20 {
		s := step{name: fn.Name()}
		for param := range reflect.ValueOf(before).MethodByName(fn.Name()).Type().Ins() {
			s.args = append(s.args, w.random(param))
		}
		if after := s.applyTo(w.replay()); (after.Err() == nil) == allowed {
			if allowed {
				w.steps = append(w.steps, s)
			}
			return comparison{fn, s, before, after}, true
		}
	}
	return comparison{}, false
}

// random returns a small value. It often repeats or varies an earlier argument, because many steps
// are allowed only for messages that were sent before.
func (w *walk) random(t reflect.Type) reflect.Value {
	for _, s := range slices.Backward(w.steps) {
		for _, arg := range s.args {
			if arg.Type() == t && t.Kind() == reflect.Struct && w.IntN(3) > 0 {
				if w.IntN(2) == 0 {
					return w.vary(arg)
				}
				return arg
			}
		}
	}
	v := reflect.New(t).Elem()
	switch {
	case t.Kind() == reflect.Bool:
		v.SetBool(w.IntN(2) == 0)
	case v.CanInt():
		v.SetInt(w.Int64N(5) - 1)
	case v.CanFloat():
		v.SetFloat(float64(w.IntN(9)-4) / 2)
	case t.Name() == "Quorum":
		v.SetUint(w.Uint64N(names))
	case v.CanUint():
		v.SetUint(w.Uint64N(members))
	case t.Kind() == reflect.Struct:
		for i := range t.NumField() {
			v.Field(i).Set(w.random(t.Field(i).Type))
		}
	default:
		v.Set(reflect.MakeMap(t))
		for range 2 {
			v.SetMapIndex(w.random(t.Key()), w.random(t.Elem()))
		}
	}
	return v
}

// vary returns a copy of a value in which one part is random.
func (w *walk) vary(old reflect.Value) reflect.Value {
	v := reflect.New(old.Type()).Elem()
	switch old.Kind() {
	case reflect.Struct:
		i := w.IntN(old.NumField())
		v.Set(old)
		v.Field(i).Set(w.vary(old.Field(i)))
	case reflect.Map:
		v.Set(reflect.MakeMap(old.Type()))
		for key, element := range old.Seq2() {
			v.SetMapIndex(key, element)
		}
		if key := w.random(old.Type().Key()); old.MapIndex(key).IsValid() {
			v.SetMapIndex(key, w.vary(old.MapIndex(key)))
		}
	default:
		return w.random(old.Type())
	}
	return v
}
