package formats

import (
	"go/ast"
	"go/token"
	"go/types"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// local stands for a hash that no other process computes again.
const local = ""

// pinnedHashes returns the test of each function that hashes. That test compares a result with a
// literal value, and is in the function's package.
func pinnedHashes() map[string]string {
	const pinned = "TestFormatsArePinned"
	return map[string]string{
		"dmutex/internal/statedir Log.copyLog":    local,
		"dmutex/internal/statedir crc":            "TestLogFormatIsStable",
		"dmutex/x/client agentList.weight":        local,
		"dmutex/x/server authenticator.setTokens": pinned,
		"dmutex/x/server derive":                  pinned,
		"dmutex/x/server hashOf":                  pinned,
		"dmutex/x/server indexOf":                 pinned,
		"dmutex/x/server lease.secretSuffix":      pinned,
		"node hash.number":                        pinned,
		"node hash.text":                          pinned,
		"node mix":                                pinned,
		"node/membership Machine.draw":            local,
		"node/membership clusterID":               pinned,
		"node/value Record.digest":                pinned,
		"quorum Rotation":                         "TestRotationNeverChanges",
		"transport checksum":                      "TestFrameFormatIsStable",
		"transport newDialer":                     local,
		"transport/mtls clientSecret":             "TestDerivationNeverChanges",
		"transport/mtls deriveKey":                "TestDerivationNeverChanges",
		"transport/x/checksum prefix":             pinned,
	}
}

func TestEachHashHasAPin(t *testing.T) {
	p, unseen := load(t), pinnedHashes()
	p.functions(func(name string, decl *ast.FuncDecl) {
		if !p.hashes(decl) {
			return
		}
		test, listed := unseen[name]
		delete(unseen, name)
		switch dir, _, _ := strings.Cut(name, " "); {
		case !listed:
			t.Errorf("%s computes a hash: pin a result in a test, and list that test in pinnedHashes", name)
		case test != local && !hasTest(t, dir, test):
			t.Errorf("%s has no test %s: correct pinnedHashes", dir, test)
		}
	})
	for name := range unseen {
		t.Errorf("%s no longer computes a hash: check that other versions do not depend on it", name)
	}
}

// hashes reports whether a function calls a package of hashes, or multiplies the result of an XOR.
func (p *program) hashes(decl *ast.FuncDecl) bool {
	for n := range ast.Preorder(decl) {
		if product, ok := n.(*ast.BinaryExpr); ok && product.Op == token.MUL {
			if factor, ok := ast.Unparen(product.X).(*ast.BinaryExpr); ok && factor.Op == token.XOR {
				return true
			}
		}
	}
	packages := regexp.MustCompile(`^(hash/|crypto/(sha|md5|hmac|hkdf|pbkdf2))`)
	return slices.ContainsFunc(p.uses(decl), func(o types.Object) bool {
		_, isFunc := o.(*types.Func)
		return isFunc && packages.MatchString(o.Pkg().Path())
	})
}

func hasTest(t *testing.T, dir, test string) bool {
	files, _ := filepath.Glob(filepath.Join(root, dir, "*_test.go")) // The pattern is valid.
	return slices.ContainsFunc(files, func(file string) bool {
		text, err := os.ReadFile(file)
		must(t, err)
		return strings.Contains(string(text), "\nfunc "+test+"(")
	})
}
