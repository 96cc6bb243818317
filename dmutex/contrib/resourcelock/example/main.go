// Command example is a manager of controller-runtime that elects its leader through dmutex. While
// it leads, it prints a line with its identity and the time every 100 ms:
//
//	leader operator-5d9c_K3VQ 2026-01-02T15:04:05.123456789Z
//
// Like the dmutex command, it finds its agents through DMUTEX_API, DMUTEX_API_TOKEN_FILE and
// DMUTEX_API_CA_FILE. The program needs a kubeconfig or a service account, but no permissions. Like
// any manager, it exits with status 1 when it loses the leadership.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"time"

	"k8s.io/klog/v2"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/manager"
	metrics "sigs.k8s.io/controller-runtime/pkg/metrics/server"

	"github.com/treequorum/dmutex/dmutex"
	"github.com/treequorum/dmutex/dmutex/contrib/resourcelock"
)

func main() {
	var election resourcelock.Config
	flag.StringVar(&election.Name, "lock", "operator", "the name of the election")
	flag.StringVar(&election.Identity, "identity", "",
		"the unique name of this replica (default: the host name with a random suffix)")
	flag.Parse()
	ctrl.SetLogger(klog.Background())
	if err := run(ctrl.SetupSignalHandler(), election); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(ctx context.Context, election resourcelock.Config) error {
	locks, err := dmutex.Connect(dmutex.Remote{
		Addr:      os.Getenv("DMUTEX_API"),
		TokenFile: os.Getenv("DMUTEX_API_TOKEN_FILE"),
		CAFile:    os.Getenv("DMUTEX_API_CA_FILE"),
	})
	if err != nil {
		return err
	}
	defer locks.Close(context.Background()) //nolint:errcheck // A lease that Close cannot release expires.
	lock, err := resourcelock.New(locks, election)
	if err != nil {
		return err
	}
	restConfig, err := ctrl.GetConfig()
	if err != nil {
		return err
	}
	mgr, err := ctrl.NewManager(restConfig, ctrl.Options{
		LeaderElection:                      true,
		LeaderElectionResourceLockInterface: lock,
		LeaderElectionReleaseOnCancel:       true,
		Metrics:                             metrics.Options{BindAddress: "0"},
	})
	if err != nil {
		return err
	}
	// Like a controller, a Runnable runs only on the leader.
	if err := mgr.Add(manager.RunnableFunc(func(ctx context.Context) error {
		return lead(ctx, lock.Identity())
	})); err != nil {
		return err
	}
	return mgr.Start(ctx)
}

func lead(ctx context.Context, identity string) error {
	for ticks := time.Tick(100 * time.Millisecond); ctx.Err() == nil; {
		fmt.Fprintln(os.Stdout, "leader", identity, time.Now().UTC().Format(time.RFC3339Nano))
		select {
		case <-ticks:
		case <-ctx.Done():
		}
	}
	return nil
}
