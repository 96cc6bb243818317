// Caller uses the local agent through the Go library. It holds the named lock until its standard input
// ends, and then writes a value, runs a job, and lists both.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"

	"github.com/treequorum/dmutex/dmutex"
)

func main() {
	ctx := context.Background()
	locks, err := dmutex.Connect(dmutex.Remote{Addr: os.Getenv("DMUTEX_API")})
	must(err)
	m := locks.Mutex(os.Args[1])
	must(m.Do(ctx, func(context.Context, *dmutex.Lease) error {
		fmt.Println("locked")
		_, err := io.Copy(io.Discard, os.Stdin)
		return err
	}))
	must(m.Update(ctx, func(dmutex.Value) dmutex.Value { return dmutex.Value{Data: []byte("written")} }))
	_, err = m.DoOnce(ctx, dmutex.Schedule{Period: "ever"}, func(context.Context, *dmutex.Lease) error { return nil })
	must(err)
	for _, err := range locks.Values(ctx, "") {
		must(err)
	}
	for _, err := range locks.Jobs(ctx, "") {
		must(err)
	}
	must(locks.Close(ctx))
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
