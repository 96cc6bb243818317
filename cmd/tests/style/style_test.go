package style

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"strings"
	"testing"
)

// root is the root directory of the repository.
const root = "../../.."

// These are the findings of the linter.
const (
	hiddenStatement = "the head of an if or a switch has a side effect: move the statement to its own line"
	mixedCondition  = "a condition mixes && and ||: give one part a name"
	packedLiteral   = "a literal that spans rows has several fields on one row: give each field its own row"
)

func TestOneIdeaOnEachLine(t *testing.T) {
	fset := token.NewFileSet()
	eachFile(t, func(path, text string) {
		if strings.HasSuffix(path, "_test.go") {
			return
		}
		file, err := parser.ParseFile(fset, path, text, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		if !ast.IsGenerated(file) {
			lint(fset, file, func(n ast.Node, finding string) { t.Errorf("%s: %s", fset.Position(n.Pos()), finding) })
		}
	})
	if fset.Base() == 1 {
		t.Fatalf("no Go file is below %s", root)
	}
}

func TestLint(t *testing.T) {
	for code, want := range map[string]string{
		"if f(); ok {}":                     hiddenStatement,
		"if n++; ok {}":                     hiddenStatement,
		"if n += 2; ok {}":                  hiddenStatement,
		"if a.b = c; ok {}":                 hiddenStatement,
		"if a = f(); ok {}":                 hiddenStatement,
		"switch f(); {}":                    hiddenStatement,
		"if a := f(); a {}":                 "",
		"if a.b, err = f(); err != nil {}":  "",
		"_ = a && b || c":                   mixedCondition,
		"_ = a && (b || c)":                 mixedCondition,
		"_ = a && !(b || c)":                mixedCondition,
		"_ = a && b && c":                   "",
		"_ = a && f(func() { _ = b || c })": "",
		"_ = T{a: 1, b: 2}":                 "",
		"_ = T{\na: 1,\nb: 2,\n}":           "",
		"_ = []int{\n1, 2,\n}":              "",
		"_ = T{\na: 1, b: 2,\n}":            packedLiteral,
		"_ = T{a: 1, b: func() {\n}}":       packedLiteral,
	} {
		fset := token.NewFileSet()
		file, err := parser.ParseFile(fset, "", "package p; func _() {"+code+"}", 0)
		if err != nil {
			t.Fatal(err)
		}
		got := ""
		lint(fset, file, func(_ ast.Node, finding string) { got += finding })
		if got != want {
			t.Errorf("%s: found %q, want %q", code, got, want)
		}
	}
}

// lint reports each violation in a file.
func lint(fset *token.FileSet, file *ast.File, report func(n ast.Node, finding string)) {
	ast.Inspect(file, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.IfStmt:
			if hasSideEffect(n.Init) {
				report(n, hiddenStatement)
			}
		case *ast.SwitchStmt:
			if hasSideEffect(n.Init) {
				report(n, hiddenStatement)
			}
		case *ast.BinaryExpr:
			if isMixed(n.Op, n.X) || isMixed(n.Op, n.Y) {
				report(n, mixedCondition)
			}
		case *ast.CompositeLit:
			if isPacked(fset, n) {
				report(n, packedLiteral)
			}
		}
		return true
	})
}

// hasSideEffect reports whether the statement in the head of an if or a switch does more than
// declare variables or assign an error.
func hasSideEffect(s ast.Stmt) bool {
	assignment, ok := s.(*ast.AssignStmt)
	if !ok {
		return s != nil
	}
	last := assignment.Lhs[len(assignment.Lhs)-1]
	return assignment.Tok != token.DEFINE && types.ExprString(last) != "err"
}

// isMixed reports whether op is && or ||, and its operand uses the other one.
func isMixed(op token.Token, operand ast.Expr) bool {
	switch e := ast.Unparen(operand).(type) {
	case *ast.UnaryExpr:
		return isMixed(op, e.X)
	case *ast.BinaryExpr:
		return op == token.LAND && e.Op == token.LOR || op == token.LOR && e.Op == token.LAND
	}
	return false
}

// isPacked reports whether a literal spans rows, and one of its keyed fields shares a row with the
// previous field.
func isPacked(fset *token.FileSet, literal *ast.CompositeLit) bool {
	row := func(p token.Pos) int { return fset.Position(p).Line }
	for i := 1; i < len(literal.Elts); i++ {
		_, keyed := literal.Elts[i].(*ast.KeyValueExpr)
		if keyed && row(literal.Elts[i].Pos()) == row(literal.Elts[i-1].End()) {
			return row(literal.Lbrace) != row(literal.Rbrace)
		}
	}
	return false
}
