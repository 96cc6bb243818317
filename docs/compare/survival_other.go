//go:build !linux

package main

import (
	"context"
	"errors"
	"io"
)

var errNeedsLinux = errors.New("-faults, -overload and -callers need Linux")

func compareFaults(context.Context, options, io.Writer, io.Writer) error { return errNeedsLinux }

func compareOverload(context.Context, options, io.Writer, io.Writer) error { return errNeedsLinux }

func compareCallers(context.Context, options, io.Writer, io.Writer) error { return errNeedsLinux }

func runWorker(context.Context, []string) error { return errNeedsLinux }

func runJob(context.Context, []string) error { return errNeedsLinux }
