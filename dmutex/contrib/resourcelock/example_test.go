package resourcelock_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"k8s.io/client-go/tools/leaderelection"

	"github.com/treequorum/dmutex/dmutex/contrib/resourcelock"
	"github.com/treequorum/dmutex/dmutex/lab"
)

// This example uses the elector of client-go with an embedded node. The directory example has a
// manager of controller-runtime that uses agents.
func Example() {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	cluster, err := lab.StartMemory(ctx, lab.Options{}) // A program calls dmutex.Start.
	if err != nil {
		log.Fatal(err)
	}
	defer cluster.Close()

	lock, err := resourcelock.New(cluster.Node("n01").Locker, resourcelock.Config{Name: "billing/operator", Identity: "replica-1"})
	if err != nil {
		log.Fatal(err)
	}
	leaderelection.RunOrDie(ctx, leaderelection.LeaderElectionConfig{
		Lock:            lock,
		LeaseDuration:   15 * time.Second,
		RenewDeadline:   10 * time.Second,
		RetryPeriod:     2 * time.Second,
		ReleaseOnCancel: true,
		Callbacks: leaderelection.LeaderCallbacks{
			OnStartedLeading: func(context.Context) {
				fmt.Println(lock.Identity(), "leads")
				stop() // A controller would work until its context ends.
			},
			OnStoppedLeading: func() { fmt.Println(lock.Identity(), "has stopped") },
		},
	})
	// Output:
	// replica-1 leads
	// replica-1 has stopped
}
