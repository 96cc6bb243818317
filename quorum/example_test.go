package quorum_test

import (
	"fmt"

	"github.com/treequorum/dmutex/quorum"
)

// A member selects the path through itself. If its parent fails, both children of the parent
// replace it.
func ExampleTree_Select() {
	tree, err := quorum.New(7, 0)
	if err != nil {
		fmt.Println(err)
		return
	}
	up, self := quorum.All(7), 2
	fmt.Println(tree.Select(up, self, nil))
	fmt.Println(tree.Select(up.Without(1), self, nil))
	fmt.Println(tree.Select(quorum.NewSet(1, 2, 4), self, nil))
	// Output:
	// {1,2,3} true
	// {0,2,3} true
	// {} false
}

// A client is not in the tree, so it selects the nearest quorum. The costs are round-trip times in
// any unit.
func ExampleTree_Select_client() {
	tree, err := quorum.New(3, 0)
	if err != nil {
		fmt.Println(err)
		return
	}
	roundTrip := []int64{80, 20, 35}
	fmt.Println(tree.Select(quorum.All(3), -1, roundTrip))
	// Output: {1,2} true
}

func ExampleTree_Contains() {
	tree, err := quorum.New(7, 0)
	if err != nil {
		fmt.Println(err)
		return
	}
	fmt.Println(tree.Contains(quorum.NewSet(0, 1, 3))) // This is a path.
	// This majority is disjoint from the path.
	fmt.Println(tree.Contains(quorum.NewSet(2, 4, 5, 6)))
	// Output:
	// true
	// false
}

// Each member's grant expires at a different time. The grants of members 0 and 1 form a quorum
// until time 40.
func ExampleTree_Bottleneck() {
	tree, err := quorum.New(3, 0)
	if err != nil {
		fmt.Println(err)
		return
	}
	fmt.Println(tree.Bottleneck([]int64{40, 60, 10}))
	// Output: 40
}

func ExampleRotation() {
	for _, lock := range []string{"dns/example.com", "nightly"} {
		tree, err := quorum.New(7, quorum.Rotation(lock, 7))
		if err != nil {
			fmt.Println(err)
			return
		}
		fmt.Printf("%s: root %d\n", lock, tree.Root())
	}
	// Output:
	// dns/example.com: root 3
	// nightly: root 6
}

func ExampleMajority() {
	fmt.Println(quorum.Majority(7), quorum.Majority(8))
	// Output: 4 5
}

func ExampleSet() {
	up := quorum.All(5).Without(3)
	granted := quorum.NewSet(1, 3)
	fmt.Println(up, granted.Intersect(up), granted.Minus(up).Len())
	for member := range granted.All() {
		fmt.Println(member)
	}
	// Output:
	// {0,1,2,4} {1} 1
	// 1
	// 3
}
