package sim

func versionScenarios() []Scenario { return nil }
