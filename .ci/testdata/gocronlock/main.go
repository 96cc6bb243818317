// This program begins a job through the adapter for gocron and the local agent.
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/contrib/gocronlock"
)

func main() {
	locks, err := dmutex.Connect(dmutex.Remote{Addr: os.Getenv("DMUTEX_API")})
	must(err)
	locker, err := gocronlock.NewLocker(locks, gocronlock.Config{Name: "gocron"}, map[string]string{"report": "daily"})
	must(err)
	run, err := locker.Lock(context.Background(), "report")
	must(err)
	must(run.Unlock(context.Background()))
	fmt.Println("locked")
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
