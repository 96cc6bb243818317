// Package demo presents a run of [chaos.Demo] to a person. It is the front end of "dmutexlab demo",
// and the only package that uses a terminal library.
//
// A story collects the events of the run. [Show] draws the story on a terminal, and [Print] writes
// it as plain lines. Both present only what the workers observed and what the agents reported.
// TestPicture draws a story as docs/demo.svg.
package demo
