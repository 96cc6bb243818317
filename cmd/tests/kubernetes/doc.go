// Package kubernetes contains only tests. They install the image and the Helm chart on a real
// Kubernetes cluster, and inject faults while a leader and probers use locks. They need the build
// tag kubernetes and root. Run them with .ci/kubernetes.
//
// Each test starts a cluster of its own with .ci/cluster, so each can run alone. All pods run under
// the restricted Pod Security Standard. A failed test names the directory that keeps their logs.
package kubernetes
