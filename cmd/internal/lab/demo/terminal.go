package demo

import (
	"context"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	tea "charm.land/bubbletea/v2"
	"charm.land/lipgloss/v2"

	"github.com/treequorum/dmutex/cmd/internal/console"
	"github.com/treequorum/dmutex/cmd/internal/lab/chaos"
	"github.com/treequorum/dmutex/cmd/internal/lab/fleet"
)

// frameTime is the time between two frames.
const frameTime = 50 * time.Millisecond

// CanShow reports whether in and out are a terminal on which [Show] can draw.
func CanShow(in io.Reader, out io.Writer) bool {
	keyboard, ok := in.(*os.File)
	return ok && console.IsTerminal(keyboard) && console.IsTerminal(out) && os.Getenv("TERM") != "dumb"
}

// Show is like [Run], but draws the run on a terminal. It then restores the terminal, and prints
// the whole run and its result. Ctrl-C ends it with [chaos.ErrInterrupted].
func Show(ctx context.Context, f *fleet.Fleet, o chaos.DemoOptions, in io.Reader, out io.Writer) (*Result, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	t := &terminal{story: newStory(f.Nodes(), o.For)}
	program := tea.NewProgram(t, tea.WithInput(in), tea.WithOutput(out), tea.WithoutSignalHandler())

	var result *Result
	var runErr error
	var running sync.WaitGroup
	running.Go(func() {
		result, runErr = Run(ctx, f, o, t.observe)
		program.Quit()
	})
	_, err := program.Run()
	cancel()
	running.Wait()
	switch {
	case err != nil:
		return nil, fmt.Errorf("draw on the terminal: %w; for plain lines, pipe the output to cat", err)
	case runErr != nil:
		return nil, runErr
	}
	_, err = lipgloss.Fprintln(out, newView(t.story, o.For, t.size).summary(result))
	return result, err
}

// terminal is the model of the Bubble Tea program. The workers write to its story directly instead
// of sending messages, so that a slow terminal cannot delay them.
type terminal struct {
	size tea.WindowSizeMsg

	mu    sync.Mutex // Guards the fields below.
	story *story
	start time.Time // The start of the fault phase, or zero until the workers start.
}

// frame asks for the next frame.
type frame struct{}

func (t *terminal) observe(e chaos.Event) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e.Kind == chaos.Started {
		t.start = time.Now().Add(-e.At)
	}
	t.story.add(e)
}

// Init implements [tea.Model].
func (*terminal) Init() tea.Cmd { return nextFrame() }

func nextFrame() tea.Cmd {
	return tea.Tick(frameTime, func(time.Time) tea.Msg { return frame{} })
}

// Update implements [tea.Model].
func (t *terminal) Update(msg tea.Msg) (tea.Model, tea.Cmd) {
	switch msg := msg.(type) {
	case frame:
		return t, nextFrame()
	case tea.WindowSizeMsg:
		t.size = msg
		if msg.Width == 0 || msg.Height == 0 { // Some terminals, such as serial lines, report no size.
			return t, func() tea.Msg { return tea.WindowSizeMsg{Width: 80, Height: 24} }
		}
	case tea.KeyPressMsg:
		if key := msg.String(); key == "ctrl+c" || key == "q" {
			return t, tea.Quit
		}
	}
	return t, nil
}

// View implements [tea.Model].
func (t *terminal) View() tea.View {
	t.mu.Lock()
	defer t.mu.Unlock()
	var now time.Duration
	if !t.start.IsZero() {
		now = time.Since(t.start)
	}
	screen := tea.NewView(newView(t.story, now, t.size).live())
	screen.AltScreen = true
	return screen
}
