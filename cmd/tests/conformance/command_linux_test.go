//go:build slow

package conformance

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
	"github.com/treequorum/dmutex/dmutex/status"
)

// program returns a command that runs this binary as dmutex.
func program(args ...string) *exec.Cmd {
	cmd := exec.Command(os.Args[0], args...)
	cmd.Env = append(os.Environ(), driverVariable+"=", fleet.ProgramVariable+"=1")
	return cmd
}

// commandDriver is the driver of "dmutex lock". It knows only the commands that the behaviors need.
type commandDriver struct {
	names []string // The command holds the further locks together with the first one.
	flags []string
	input io.Closer  // The work under the lock ends with its input.
	ended chan error // It has the result of the holder, once that has exited.
}

func driveCommand(name string) {
	d := &commandDriver{names: []string{name}}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		command, argument, _ := strings.Cut(lines.Text(), " ")
		switch err := d.perform(command, argument); {
		case errors.Is(err, status.CodeBusy):
			fmt.Println("busy")
		case err != nil:
			fmt.Println("error:", strings.Join(strings.Fields(err.Error()), " "))
		default:
			fmt.Println("ok")
		}
	}
}

func (d *commandDriver) perform(command, argument string) error {
	switch command {
	case "period":
		d.flags = append(d.flags, "--once", argument)
	case "max-hold":
		d.flags = append(d.flags, "--max-hold", argument+"s")
	case "others":
		d.names = append(d.names, argument)
	case "chdir": // The command never changes its directory.
	case "block":
		pause, _ := time.ParseDuration(argument + "s")
		time.Sleep(pause)
	case "lock":
		return d.lock(argument)
	case "check":
		if len(d.ended) > 0 {
			return errors.Join(errors.New("the command has exited"), <-d.ended)
		}
	case "release":
		return errors.Join(d.input.Close(), <-d.ended)
	case "try":
		return run("lock", "--try", argument, "--", "true")
	case "peek":
		return run("value", d.names[0])
	case "job":
		work := map[string]string{"waits": "trap 'exit 0' TERM; echo started; sleep 600 & wait"}[argument]
		return run(slices.Concat([]string{"lock", "--once", "ever", "--retry-delay", "0s"}, d.flags, d.names,
			[]string{"--", "sh", "-c", work})...)
	default:
		return errors.ErrUnsupported
	}
	return nil
}

func run(args ...string) error {
	var message strings.Builder
	cmd := program(args...)
	cmd.Stdout, cmd.Stderr = os.Stdout, &message
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("%w: %s", err, &message)
	}
	return nil
}

func (d *commandDriver) lock(seconds string) (err error) {
	wait := "--wait=" + seconds + "s"
	if seconds == "0" {
		wait = "--try"
	}
	cmd := program(slices.Concat([]string{"lock", wait}, d.names, []string{"--", "sh", "-c", "echo; cat"})...)
	cmd.Stderr = os.Stderr
	if d.input, err = cmd.StdinPipe(); err != nil {
		return err
	}
	output, err := cmd.StdoutPipe()
	if err = errors.Join(err, cmd.Start()); err != nil {
		return err
	}
	if _, err = output.Read(make([]byte, 1)); err != nil {
		err = errors.Join(err, cmd.Wait())
		if cmd.ProcessState.ExitCode() == status.CodeBusy.ExitStatus() {
			return status.CodeBusy
		}
		return err
	}
	d.ended = make(chan error, 1)
	go func() { d.ended <- cmd.Wait() }()
	return nil
}
