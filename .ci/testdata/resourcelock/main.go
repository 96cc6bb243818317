// This program becomes the leader through the adapter for Kubernetes and the local agent.
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	election "k8s.io/client-go/tools/leaderelection/resourcelock"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/contrib/resourcelock"
)

func main() {
	locks, err := dmutex.Connect(dmutex.Remote{Addr: os.Getenv("DMUTEX_API")})
	must(err)
	lock, err := resourcelock.New(locks, resourcelock.Config{Name: "operator"})
	must(err)
	must(lock.Create(context.Background(), election.LeaderElectionRecord{HolderIdentity: lock.Identity(), LeaseDurationSeconds: 15}))
	fmt.Println("locked")
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
