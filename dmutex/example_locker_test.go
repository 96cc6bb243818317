package dmutex_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"os"
	"time"

	"github.com/treequorum/dmutex/dmutex"
)

// Each candidate calls Lead. Here an operator ends the first term, and the leader resigns in the
// second.
func ExampleMutex_Lead() {
	ctx := context.Background()
	n, stop := startStandalone()
	defer stop()

	terms := 0
	err := n.Mutex("leader").Lead(ctx, func(term context.Context, _ *dmutex.Lease) error {
		terms++
		fmt.Println("leading in term", terms)
		if terms == 2 {
			return errors.New("resigned")
		}
		go n.Mutex("leader").RequestStepDown(ctx, dmutex.UnlockRequest{By: "ann"})
		<-term.Done() // Work until the term ends.
		return nil
	})
	fmt.Println(err)
	// Output:
	// leading in term 1
	// leading in term 2
	// resigned
}

// A holder saves its progress during a shutdown. Close keeps the lock held until it has returned.
func ExampleLocker_Close() {
	n, stop := startStandalone()
	defer stop()

	working := make(chan struct{})
	go n.Mutex("import").Do(context.Background(), func(ctx context.Context, lease *dmutex.Lease) error {
		close(working)
		<-ctx.Done()
		fmt.Println("stopping:", context.Cause(ctx))
		progress := func(dmutex.Value) dmutex.Value { return dmutex.Value{Data: []byte("row 41")} }
		err := lease.Update(lease.Context(), progress) // The context of the lease has not ended.
		fmt.Println("saved:", err)
		return err
	})
	<-working

	closing, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	fmt.Println("closed:", n.Close(closing))
	// Output:
	// stopping: dmutex: closed
	// saved: <nil>
	// closed: <nil>
}

// A short-lived program locks through the agent on its machine.
func ExampleConnect() {
	ctx := context.Background()
	locks, err := dmutex.Connect(dmutex.Remote{})
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close(ctx)

	starting, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	if err := locks.WaitReady(starting); err != nil {
		log.Print(err) // The error says what is missing.
		return
	}
	err = locks.Mutex("nightly").Do(ctx, func(ctx context.Context, _ *dmutex.Lease) error {
		return backUp(ctx) // ctx ends if the lock is lost.
	})
	fmt.Println(err)
}

// Each host of a fleet runs this program, and one of them leads. No host leads before some host has
// called Node.Init, once in the life of the cluster.
func ExampleStart() {
	ctx := context.Background()
	peers, err := dmutex.ParsePeers([]string{"h1.example.net", "h2.example.net", "h3.example.net"})
	if err != nil {
		log.Fatal(err)
	}
	secret, dir := os.Getenv("SECRET"), os.Getenv("STATE_DIRECTORY")

	node, err := dmutex.Start(dmutex.Config{
		Peers: peers, Credentials: dmutex.Secret(secret), StateDir: dir, Slog: slog.Default(),
	})
	if err != nil {
		log.Fatal(err)
	}
	err = node.Mutex("leader").Lead(ctx, func(ctx context.Context, _ *dmutex.Lease) error {
		return coordinate(ctx) // ctx ends if the lock is lost.
	})
	fmt.Println(errors.Join(err, node.Close(ctx)))
}

func coordinate(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

func backUp(context.Context) error { return nil }
