package smt

import (
	"go/ast"
	"go/token"
	"go/types"
	"slices"
)

// checkUse refuses a name unless it is declared in a translated file, is a primitive, or is one of
// a few predeclared names.
func (s *Spec) checkUse(name *ast.Ident, object types.Object) {
	predeclared := []string{
		"bool", "int", "int64", "float64", "uint8", "uint16", "uint32", "uint64",
		"true", "false", "iota", "max",
	}
	switch {
	case object.Pkg() != s.pkg && !slices.Contains(predeclared, object.Name()):
		panic(s.refuse(name.Pos(), "%s is not supported", name))
	case s.inRunFile(object.Pos()) && s.primitive(object) == "":
		panic(s.refuse(name.Pos(), "%s is declared in %s, which is not translated", name, runFile))
	}
}

// checkDeclaration accepts the declarations of constants and types.
func (s *Spec) checkDeclaration(spec ast.Spec) {
	switch spec := spec.(type) {
	case *ast.ValueSpec:
		for _, name := range spec.Names {
			c, ok := s.info.Defs[name].(*types.Const)
			if !ok {
				panic(s.refuse(name.Pos(), "a package-level variable is not supported"))
			}
			s.constant(name.Pos(), types.Default(c.Type()), c.Val())
		}
	case *ast.TypeSpec:
		t := s.info.Defs[spec.Name].Type()
		fields, isStruct := t.Underlying().(*types.Struct)
		name := spec.Name.Name
		holdsState := name == "Lock" || name == "Settings"
		switch {
		case spec.TypeParams != nil || spec.Assign.IsValid():
			panic(s.refuse(spec.Pos(), "generic types and aliases are not supported"))
		case isStruct && holdsState:
			for field := range fields.Fields() {
				s.checkStateField(name, field)
			}
		default:
			s.checkType(spec.Pos(), t)
		}
	default:
		panic(s.refuse(spec.Pos(), "an import is not supported"))
	}
}

// checkStateField checks a field of Lock or Settings. These two structs have the only fields that
// are not values.
func (s *Spec) checkStateField(owner string, field *types.Var) {
	signature, isFunc := field.Type().(*types.Signature)
	switch {
	case owner == "Lock" && s.isSettings(field):
	case owner == "Lock" && s.isMonitor(field):
	case owner == "Settings" && isFunc && signature.Results().Len() == 1:
		s.checkSignature(field.Pos(), signature)
		if containsMap(tupleStruct(signature.Params())) {
			panic(s.refuse(field.Pos(), "a function in Settings cannot take a map"))
		}
	default:
		s.checkType(field.Pos(), field.Type())
	}
}

func (s *Spec) isSettings(field *types.Var) bool {
	return field.Embedded() && field.Type().String() == "spec.Settings"
}

func (s *Spec) isMonitor(field *types.Var) bool {
	return field.Embedded() && field.Type().String() == "spec.monitor" &&
		s.inRunFile(s.pkg.Scope().Lookup("monitor").Pos())
}

func (s *Spec) checkSignature(at token.Pos, signature *types.Signature) {
	results := signature.Results()
	namedResult := results.Len() == 1 && results.At(0).Name() != ""
	if signature.TypeParams() != nil || results.Len() > 1 || namedResult {
		panic(s.refuse(at, "type parameters, named results and multiple results are not supported"))
	}
	for _, v := range slices.AppendSeq(slices.Collect(results.Variables()), signature.Params().Variables()) {
		s.checkType(at, v.Type())
	}
}

// checkType accepts the types of values. The types in enclosing are those that contain t.
func (s *Spec) checkType(at token.Pos, t types.Type, enclosing ...types.Type) {
	if slices.Contains(enclosing, t) {
		panic(s.refuse(at, "the recursive type %s is not supported", t))
	}
	switch u := t.Underlying().(type) {
	case *types.Struct:
		for field := range u.Fields() {
			if field.Name() == "_" || s.inRunFile(field.Pos()) {
				panic(s.refuse(at, "the field %s of %s is not supported", field.Name(), t))
			}
			s.checkType(at, field.Type(), append(enclosing, t)...)
		}
	case *types.Map:
		s.checkType(at, u.Key(), append(enclosing, t)...)
		s.checkType(at, u.Elem(), append(enclosing, t)...)
	default:
		if sortOf(t) == "" {
			panic(s.refuse(at, "the type %s is not supported", t))
		}
	}
}

func containsMap(t types.Type) bool {
	if fields, ok := t.Underlying().(*types.Struct); ok {
		return slices.ContainsFunc(slices.Collect(fields.Fields()),
			func(field *types.Var) bool { return containsMap(field.Type()) })
	}
	_, isMap := t.Underlying().(*types.Map)
	return isMap
}
