package gocronlock_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/google/uuid"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/contrib/gocronlock"
	"github.com/treequorum/dmutex/dmutex/lab"
)

// Three schedulers fire for the same tick, and one of them runs the job.
func Example() {
	cluster, err := lab.StartMemory(context.Background(), lab.Options{}) // A program calls dmutex.Start.
	if err != nil {
		log.Fatal(err)
	}
	defer cluster.Close()

	periods := map[string]string{"invoices": "0 3 * * * UTC"}
	finished := make(chan struct{})
	for _, name := range cluster.Names() {
		locker, err := gocronlock.NewLocker(cluster.Node(name).Locker, gocronlock.Config{Name: "billing"}, periods)
		if err != nil {
			log.Fatal(err)
		}
		scheduler, err := gocron.NewScheduler(gocron.WithDistributedLocker(locker), gocron.WithLocation(time.UTC))
		if err != nil {
			log.Fatal(err)
		}
		defer scheduler.Shutdown()
		_, err = scheduler.NewJob(
			gocron.CronJob("0 3 * * *", false),
			gocron.NewTask(func() { fmt.Println("sending the invoices"); finished <- struct{}{} }),
			gocron.WithName("invoices"),
			gocron.WithStartAt(gocron.WithStartImmediately()), // The example does not wait until three o'clock.
			gocron.WithEventListeners(gocron.AfterLockError(func(uuid.UUID, string, error) { finished <- struct{}{} })),
		)
		if err != nil {
			log.Fatal(err)
		}
		scheduler.Start()
	}
	for range cluster.Names() {
		<-finished
	}
	// Output: sending the invoices
}

func ExampleNewElector() {
	node, err := dmutex.Start(dmutex.Config{Credentials: dmutex.KeyDir("/etc/dmutex")}) // Also set Peers and StateDir.
	if err != nil {
		log.Fatal(err)
	}
	defer node.Close(context.Background())
	elector, err := gocronlock.NewElector(node.Locker, gocronlock.Config{Name: "billing"}, 30*time.Second)
	if err != nil {
		log.Fatal(err)
	}
	defer elector.Close()
	scheduler, err := gocron.NewScheduler(gocron.WithDistributedElector(elector))
	if err != nil {
		log.Fatal(err)
	}
	defer scheduler.Shutdown()
	// Add the jobs, start the scheduler, and wait for a signal.
}
