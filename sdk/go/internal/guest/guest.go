// Package guest holds the one instance of a plugin, and turns its errors and panics into those of the contract.
package guest

import "errors"

// Main is the plugin's main function.
var Main func()

// Instance is the present instance. Only tests make more than one.
var Instance instance

type instance struct {
	Config       string
	IsConfigRead bool
	isInMain     bool
	// Handler is the function that main has given to transform, sink or source.
	Handler any
	// TimerHandlers have the type millstream.Transform.
	TimerHandlers []any
	Stores        []string
	// BatchEnds run after each batch. They pass changes to the host if the batch has succeeded.
	BatchEnds []func(succeeded bool) error
}

// Init makes a new instance, and runs main.
func Init(config string) error {
	Instance = instance{Config: config, isInMain: true}
	err := Guard(func() error {
		Main()
		return nil
	})
	Instance.isInMain = false
	switch {
	case err != nil:
		return err
	case Instance.Handler == nil:
		return errors.New("main has set no function: call transform.Each, sink.Each or source.Run")
	case !Instance.IsConfigRead && config != "null" && config != "{}":
		return errors.New("this plugin has no configuration: its main does not call millstream.Config")
	}
	return nil
}

// RequireMain panics unless main is running.
func RequireMain(action string) {
	if !Instance.isInMain {
		panic("only `func main` can " + action)
	}
}

// RequireInit panics if main is running. The host calls some exports without it.
func RequireInit(function string) {
	if Instance.isInMain {
		panic("call " + function + " in `func init`, not in `func main`")
	}
}

// SetHandler sets the plugin's function.
func SetHandler(handler any) {
	RequireMain("set the plugin's function")
	if Instance.Handler != nil {
		panic("a plugin has one function, and main sets a second")
	}
	Instance.Handler = handler
}
