package dmutex

import (
	"context"
	"log/slog"
	"net"
	"reflect"
	"testing"

	"github.com/sirupsen/logrus"
)

// A field that the copy forgets would silently have no effect.
func TestEveryFieldOfAConfigReachesTheNode(t *testing.T) {
	cfg := Config{
		Peers: []Peer{{}}, Credentials: Insecure(), StateDir: "d", NoStateDir: true, Name: "n", Role: RoleClient,
		Cluster: "c", LeaseTTL: 1, MaxClockDrift: 1, Listen: "l", Listener: new(net.TCPListener),
		Dial:   func(context.Context, string, string) (net.Conn, error) { return nil, net.ErrClosed },
		Logger: logrus.New(), Slog: slog.Default(), OnEvent: func(Event) {},
	}
	copied := reflect.ValueOf(cfg.settings()).Elem()
	for field := range reflect.TypeFor[Config]().Fields() {
		if to := copied.FieldByName(field.Name); field.IsExported() && (!to.IsValid() || to.IsZero()) {
			t.Errorf("%s does not arrive: set it in this test, and copy it in Config.settings", field.Name)
		}
	}
}
