// Package smt translates a specification that is written in a small subset of Go into proof
// obligations in SMT-LIB.
//
// The proof is only as good as this translation. The package therefore accepts nothing but the
// subset that is described here, and it refuses everything else with the file and the line. It
// works by executing the functions of the specification on symbolic values.
//
// # Files
//
// A specification is a directory. Every Go file in it is translated, except for tests and run.go.
// A translated file has no imports and no build constraints, and it declares only constants, types
// and functions.
//
// The file run.go is not translated. The other files may use only the following declarations from
// it, and run.go must implement them with these meanings:
//
//	Quorum            A name that stands for a set of values of the type Member.
//	q.Has(m)          The member m is in the set q.
//	every(q, f)       The function literal f is true for each member of q.
//	all(set, f)       The function literal f is true for each key whose element in the map is true.
//	monitor           An embedded field of Lock, which provides the two methods below.
//	s.rule(n, c)      The value of the condition c, or true if the name n is waived.
//	s.require(n, c)   The current step is allowed only if s.rule(n, c) is true.
//
// The name of a condition is a string literal that is not empty and not used anywhere else.
//
// # Types
//
//	bool              A truth value.
//	int, int64        An integer without bounds. Overflow is not modeled.
//	float64           A real number. Rounding, infinity and NaN are not modeled.
//	unsigned integer  An opaque name, of which there may be any number. The type must be a defined
//	                  type. Names have no constants, no order and no arithmetic.
//	struct            A tuple of its fields, none of which may be blank.
//	map               A total function, in which an absent key has the zero value.
//
// Types may be defined in terms of these, but they may not be recursive or generic.
//
// # State
//
// The struct Lock is the state. Its embedded field Settings has an arbitrary value that never
// changes. A field of Settings may also be a function, which stands for any pure function of its
// arguments. All other fields of Lock, including those of other embedded structs, start at zero.
//
// The state is accessible only as s.f, where s is the receiver and f is a field, which may be
// promoted. Maps are references in Go, but values in the translation. The two agree because no
// alias of a mutable map can exist: if s.f contains a map, it may appear only as s.f[k] or as
// the first argument of all, and no other map may be written.
//
// # Functions
//
// A step is a method of *Lock without a result. Its body consists of these statements:
//
//	x, y := a, b      Each variable must be new, and it is never assigned again.
//	s.f = a           The operator may also be +=.
//	s.f[k] = a        The operator may also be +=.
//	s.require(n, c)   The condition is evaluated in the state at this point of the step.
//	if c { ... }      There is no initialization and no else.
//
// Every other function is pure. It is a plain function or a method of *Lock, and it has one unnamed
// result. Its body consists of definitions with := and one final return. No function calls a step,
// and no function is recursive.
//
// An expression is a constant, a variable, a field, an element of a map, a struct literal, or a
// call of a pure function, a function in Settings, a primitive of run.go or the built-in max with
// two arguments. The operators are ! && || == != for all types to which Go applies them, and
// + - * < <= > >= for numbers. Expressions have no effects, so their order does not matter.
//
// # Claims
//
// A claim is a function with a boolean result whose name starts with "assume", "invariant" or
// "theorem". It states that the result is true for all arguments. An assumption reads no state
// except for Settings. The arguments of assumptions and invariants contain no maps.
//
// Every other pure function must be reachable from a step or a claim, so a claim with a misspelled
// prefix is an error.
//
// # Obligations
//
// Each obligation may rely on all assumptions.
//
//   - Each invariant is true in the initial state.
//   - Each invariant is true after each allowed step, if all invariants were true before the step.
//   - Each theorem is true if all invariants are true.
//
// By induction, the theorems are then true in every state that allowed steps can reach.
package smt
