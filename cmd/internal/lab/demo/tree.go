package demo

import "github.com/treequorum/dmutex/dmutex/status"

// member is a member of the quorum tree, with its position in a drawing.
type member struct {
	name     string
	children []*member
	column   int // The rank from left to right. No two members have the same column.
	depth    int // The number of ancestors.
}

// newTree returns the root of a tree that is given in preorder.
func newTree(preorder []status.TreeMember) *member {
	byName := make(map[string]*member)
	for _, m := range preorder {
		child := &member{name: m.Name}
		byName[m.Name] = child
		if parent := byName[m.Parent]; parent != nil {
			child.depth = parent.depth + 1
			parent.children = append(parent.children, child)
		}
	}
	root := byName[preorder[0].Name]
	for column, m := range root.inOrder() {
		m.column = column
	}
	return root
}

// inOrder returns m and the members below it from left to right. An only child is on the right.
func (m *member) inOrder() []*member {
	switch len(m.children) {
	case 0:
		return []*member{m}
	case 1:
		return append([]*member{m}, m.children[0].inOrder()...)
	}
	return append(append(m.children[0].inOrder(), m), m.children[1].inOrder()...)
}
