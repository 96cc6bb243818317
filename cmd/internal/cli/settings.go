package cli

import (
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/sirupsen/logrus"
	"github.com/spf13/pflag"

	"github.com/treequorum/dmutex/dmutex"
)

// defaultAPI is where an agent serves its HTTP API, and where lock looks for it.
const defaultAPI = "127.0.0.1:7980"

// envPrefix begins the name of the environment variable of a setting; the rest
// is the name in upper case with "_" for "-".
const envPrefix = "DMUTEX_"

// logLevelSetting can change while an agent runs.
const logLevelSetting = "log-level"

// stateVariable is where systemd names the folders of StateDirectory=, with colons between them.
const stateVariable = "STATE_DIRECTORY"

// agentConfig is what the settings of an agent come to.
type agentConfig struct {
	node      dmutex.Config
	unread    bool // the file of settings, so that what is missing may be there
	profile   string
	api       string
	keys      keySettings
	tokenFile string
	token     string // of the API; empty: none
	logLevel  logrus.Level
	logFormat string

	file    string                       // of settings; empty: none
	sources map[string]string            // where each setting was found that was given
	faulty  map[string]bool              // settings whose value was refused, and told; they keep their default
	asked   map[string]string            // the value of each setting, before anything is derived
	reread  func() (*agentConfig, error) // what the same flags and files say now
	hangups <-chan os.Signal             // each SIGHUP since the start; nil for --dev
}

// settingKind says how a setting's value is written.
type settingKind int

const (
	kindText   settingKind = iota
	kindFigure             // a text that may also be written as a number
	kindList               // repeated or with commas; in a file also an array
	kindSwitch             // true or false
)

// setting is one setting of an agent: flag --name, environment variable
// DMUTEX_NAME, key name in the file.
type setting struct {
	name  string
	kind  settingKind
	usage string
	dev   bool // also for --dev
	set   func(c *agentConfig, values []string) error
	show  func(c *agentConfig) string // the value as it can be given
}

// agentSettings are all settings, in the order in which they are applied: the
// profile sets defaults for what follows.
func agentSettings() []setting {
	return []setting{
		{
			"profile", kindText, "timings for members on one machine (local, T=1s), at one site (lan, T=3s) or across sites (wan, T=10s); default lan", true,
			setProfile, func(c *agentConfig) string { return c.profile },
		},
		textSetting("name", "name of this node; default: the one in its certificate, or that of the peer whose address is --listen", false,
			func(c *agentConfig) *string { return &c.node.Name }),
		textSetting("listen", "TCP address to listen on (host:port); default: that of this node in --peers, or with keys all where that is a host name", false,
			func(c *agentConfig) *string { return &c.node.Listen }),
		{"peers", kindList, "all members, this node included: [NAME=]HOST[:PORT], separated by commas or repeated; default port 7946", false, setPeers, showPeers},
		switchSetting("client", "ask for locks only: not one of the members, listen on nothing", func(c *agentConfig) *bool { return &c.node.Client }),
		textSetting("cluster", "name of the cluster; default dmutex", false, func(c *agentConfig) *string { return &c.node.Cluster }),
		{
			"ttl", kindFigure, "T: how long a silent holder keeps its lock, 200ms to 5m; the same on all nodes; default by profile", true,
			setTTL, func(c *agentConfig) string { return c.node.LeaseTTL.String() },
		},
		{
			"max-clock-drift", kindFigure, "how far the rate of any clock may be off, above 0 to 0.2; the same on all nodes; default 0.1", false,
			setDrift, func(c *agentConfig) string { return strconv.FormatFloat(c.node.MaxClockDrift, 'g', -1, 64) },
		},
		textSetting("keys", "folder with this node's keys, as dmutex keygen makes it", false, func(c *agentConfig) *string { return &c.keys.dir }),
		switchSetting("insecure", "without keys, on a network that you trust: let everybody there take locks",
			func(c *agentConfig) *bool { return &c.keys.insecure }),
		textSetting("state", "folder in which the agent keeps its locks during a restart, and its peers and T so that they can be changed safely; default: systemd's $"+stateVariable, false,
			func(c *agentConfig) *string { return &c.node.StateDir }),
		textSetting("api", "address of the HTTP API (host:port), a loopback one unless there is a token; default "+defaultAPI, true,
			func(c *agentConfig) *string { return &c.api }),
		textSetting(tokenFileSetting, "file with the token that requests to the API must carry", true,
			func(c *agentConfig) *string { return &c.tokenFile }),
		{
			logLevelSetting, kindText, "error, warn, info or debug; default info", true,
			setLogLevel, func(c *agentConfig) string { return c.logLevel.String() },
		},
		{"log-format", kindText, "text or json; default text", true, setLogFormat, func(c *agentConfig) string { return c.logFormat }},
	}
}

// textSetting is one whose value is taken as it is written.
func textSetting(name, usage string, dev bool, field func(*agentConfig) *string) setting {
	return setting{name, kindText, usage, dev, func(c *agentConfig, v []string) error {
		*field(c) = v[0]
		return nil
	}, func(c *agentConfig) string { return *field(c) }}
}

// switchSetting is one that is true or false.
func switchSetting(name, usage string, field func(*agentConfig) *bool) setting {
	return setting{name, kindSwitch, usage, false, setBool(field), func(c *agentConfig) string { return strconv.FormatBool(*field(c)) }}
}

// showPeers formats the peers as --peers accepts them. It omits the names and ports that are
// defaults, unless that would change the name of a peer.
func showPeers(c *agentConfig) string {
	var short, full []string
	for _, p := range c.node.Peers {
		text := p.Name + "=" + p.Addr
		full = append(full, text)
		switch host, port, _ := net.SplitHostPort(p.Addr); {
		case p.Name == host && port == strconv.Itoa(dmutex.DefaultPort):
			text = host
		case p.Name == host || p.Name == p.Addr:
			text = p.Addr
		}
		short = append(short, text)
	}
	if parsed, _ := dmutex.ParsePeers(short); slices.Equal(parsed, c.node.Peers) {
		return strings.Join(short, ",")
	}
	return strings.Join(full, ",")
}

func setProfile(c *agentConfig, v []string) error {
	switch v[0] {
	case "local":
		c.node = dmutex.DefaultLocalConfig()
	case "lan":
		c.node = dmutex.DefaultLANConfig()
	case "wan":
		c.node = dmutex.DefaultWANConfig()
	default:
		return fmt.Errorf("unknown profile %q: use local, lan or wan", v[0])
	}
	c.profile = v[0]
	return nil
}

func setPeers(c *agentConfig, v []string) error {
	var err error
	c.node.Peers, err = dmutex.ParsePeers(splitLists(v))
	return err
}

// splitLists returns the items of lists with commas, without empty ones.
func splitLists(lists []string) []string {
	var items []string
	for _, list := range lists {
		for item := range strings.SplitSeq(list, ",") {
			if item = strings.TrimSpace(item); item != "" {
				items = append(items, item)
			}
		}
	}
	return items
}

func setBool(field func(*agentConfig) *bool) func(*agentConfig, []string) error {
	return func(c *agentConfig, v []string) error {
		switch strings.ToLower(v[0]) {
		case "yes", "on":
			*field(c) = true
		case "no", "off":
			*field(c) = false
		default:
			b, err := strconv.ParseBool(v[0])
			if err != nil {
				return fmt.Errorf("%q is neither: write true or false", v[0])
			}
			*field(c) = b
		}
		return nil
	}
}

func setTTL(c *agentConfig, v []string) error {
	ttl, err := time.ParseDuration(v[0])
	if err != nil {
		return fmt.Errorf("%q is not a duration: write it like 3s or 500ms", v[0])
	}
	c.node.LeaseTTL = ttl
	return nil
}

func setDrift(c *agentConfig, v []string) error {
	drift, err := strconv.ParseFloat(v[0], 64)
	if err != nil {
		return fmt.Errorf("%q is not a number: write it like 0.1", v[0])
	}
	c.node.MaxClockDrift = drift
	return nil
}

func setLogLevel(c *agentConfig, v []string) error {
	level, err := logrus.ParseLevel(v[0])
	if err != nil {
		return fmt.Errorf("unknown level %q: use error, warn, info or debug", v[0])
	}
	c.logLevel = level
	return nil
}

func setLogFormat(c *agentConfig, v []string) error {
	if v[0] != "text" && v[0] != "json" {
		return fmt.Errorf("unknown format %q: use text or json", v[0])
	}
	c.logFormat = v[0]
	return nil
}

// given is the value of a setting and where it was found, for messages.
type given struct {
	values []string
	source string
	wrong  bool // of a kind that it cannot have; that is reported
}

// defineSettings adds a flag for each setting.
func defineSettings(flags *pflag.FlagSet) {
	for _, s := range agentSettings() {
		switch s.kind {
		case kindText, kindFigure:
			flags.String(s.name, "", s.usage)
		case kindList:
			flags.StringArray(s.name, nil, s.usage)
		case kindSwitch:
			flags.VarPF(new(switchText), s.name, "", s.usage).NoOptDefVal = "true"
		}
	}
}

// switchText keeps the value of a switch as it was written, to be read like one of
// the environment.
type switchText string

// String implements pflag.Value.
func (s *switchText) String() string { return string(*s) }

// Set implements pflag.Value.
func (s *switchText) Set(text string) error {
	*s = switchText(text)
	return nil
}

// Type implements pflag.Value.
func (s *switchText) Type() string { return "" }

// readSettings merges the file, the environment and the flags; the latter win.
// With dev only what is meant for --dev is taken, and other flags are an error. It
// reports all faults at once; what is at fault keeps its default.
func readSettings(flags *pflag.FlagSet, getenv func(string) string, file string, dev bool) (*agentConfig, error) {
	c := &agentConfig{
		node: dmutex.DefaultLANConfig(), profile: "lan", api: defaultAPI, logLevel: logrus.InfoLevel, logFormat: "text",
		file: file, sources: make(map[string]string), faulty: make(map[string]bool), asked: make(map[string]string),
	}
	fromFile, err := readFile(file)
	c.unread = fromFile == nil
	errs := []error{err}
	for _, s := range agentSettings() {
		value, ok, err := lookUp(s, flags, getenv, fromFile)
		switch {
		case err != nil:
			errs = append(errs, err)
		case !ok:
		case dev && !s.dev && strings.HasPrefix(value.source, "--"):
			errs = append(errs, fmt.Errorf("%s is not for --dev, which is a single node without a configuration", value.source))
		case dev && !s.dev:
		case value.wrong:
			c.sources[s.name], c.faulty[s.name] = value.source, true
		default:
			c.sources[s.name] = value.source
			for _, fault := range splitFaults(c.apply(s, value.values)) {
				c.faulty[s.name] = true
				errs = append(errs, fmt.Errorf("%s: %w", value.source, fault))
			}
		}
		c.asked[s.name] = s.show(c)
	}
	return c, errors.Join(errs...)
}

// apply sets one setting, unless the library would refuse its value by itself: said
// here, the fault can be told with its source.
func (c *agentConfig) apply(s setting, values []string) error {
	next := *c
	err := s.set(&next, values)
	if err == nil || s.name == "peers" && len(next.node.Peers) > 0 { // some can be checked, beside those that are wrong
		err = errors.Join(err, validAlone(s.name, next.node))
	}
	if err == nil {
		*c = next
	}
	return err
}

// validAlone checks one setting of the node within a configuration without faults.
func validAlone(name string, node dmutex.Config) error {
	probe := dmutex.DefaultLANConfig()
	probe.Name, probe.Peers = "probe", []dmutex.Peer{{Name: "probe", Addr: "localhost:1"}}
	switch name {
	case "name":
		return checkName("a node's name", node.Name, 1, dmutex.MaxNodeNameBytes)
	case "peers":
		if probe.Peers = node.Peers; len(node.Peers) > 0 {
			probe.Name = node.Peers[0].Name
		}
	case "listen":
		probe.Listen = node.Listen
	case "cluster":
		probe.Cluster = node.Cluster
	case "ttl":
		probe.LeaseTTL = node.LeaseTTL
	case "max-clock-drift":
		probe.MaxClockDrift = node.MaxClockDrift
	default:
		return nil
	}
	return inFlags(probe.Validate())
}

// lookUp finds the value of one setting.
func lookUp(s setting, flags *pflag.FlagSet, getenv func(string) string, fromFile map[string]given) (given, bool, error) {
	if flags.Changed(s.name) {
		source := "--" + s.name
		if s.kind != kindList {
			return given{values: []string{flags.Lookup(s.name).Value.String()}, source: source}, true, nil
		}
		values, err := flags.GetStringArray(s.name)
		return given{values: values, source: source}, true, err
	}
	env := variableOf(s.name)
	if text := getenv(env); text != "" {
		return given{values: []string{text}, source: env}, true, nil
	}
	value, ok := fromFile[s.name]
	if dir, _, _ := strings.Cut(getenv(stateVariable), ":"); !ok && s.name == "state" && dir != "" {
		return given{values: []string{dir}, source: stateVariable}, true, nil
	}
	return value, ok, nil
}

// variableOf returns the environment variable of a setting.
func variableOf(name string) string {
	return envPrefix + strings.ToUpper(strings.ReplaceAll(name, "-", "_"))
}

// unknownVariables returns the variables that look like settings and are none:
// typing errors that nobody would notice.
func unknownVariables(environ []string) []string {
	known := []string{envPrefix + "CONFIG", envPrefix + "LOCK", outerLocks, envPrefix + "TOKEN", tokenVariable}
	for _, s := range agentSettings() {
		known = append(known, variableOf(s.name))
	}
	var unknown []string
	for _, v := range environ {
		if name, _, _ := strings.Cut(v, "="); strings.HasPrefix(name, envPrefix) && !slices.Contains(known, name) {
			unknown = append(unknown, name)
		}
	}
	return unknown
}
