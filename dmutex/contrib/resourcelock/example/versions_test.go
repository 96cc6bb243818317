package main

// The tests of most operators use this package, which does not build with every release of client-go.
// The import fails the build if the adapter requires a release that is too new for controller-runtime.
import _ "sigs.k8s.io/controller-runtime/pkg/client/fake"
