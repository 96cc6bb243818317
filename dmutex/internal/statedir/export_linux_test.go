package statedir

var (
	LacksStatx   = lacksStatx
	MountOptions = mountOptions
)
