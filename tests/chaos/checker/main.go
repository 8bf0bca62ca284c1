// Reads the operations on each object as JSON from stdin, and prints the objects that Porcupine does not find
// linearizable. The argument names their model: "register" or "records".
package main

import (
	"encoding/json/v2"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/anishathalye/porcupine"
)

// An access writes or has read Value, which is empty if there is no record.
type access struct {
	IsWrite bool
	Value   string
}

var register = porcupine.Model{
	Init: func() any { return "" },
	Step: func(state, input, _ any) (bool, any) {
		each := input.(access)
		return each.IsWrite || each.Value == state, each.Value
	},
}

func check[Input any](model porcupine.Model) {
	var objects map[string][]struct {
		Input        Input
		Call, Return int64
	}
	if err := json.UnmarshalRead(os.Stdin, &objects, json.RejectUnknownMembers(true)); err != nil {
		log.Fatal(err)
	}
	for name, operations := range objects {
		var history []porcupine.Operation
		for _, each := range operations {
			history = append(history, porcupine.Operation{Input: each.Input, Call: each.Call, Return: each.Return})
		}
		if result := porcupine.CheckOperationsTimeout(model, history, time.Minute); result != porcupine.Ok {
			fmt.Printf("%s: %s\n", name, result)
		}
	}
}

func main() {
	switch {
	case len(os.Args) == 2 && os.Args[1] == "register":
		check[access](register)
	case len(os.Args) == 2 && os.Args[1] == "records":
		check[transaction](records)
	default:
		log.Fatal("usage: checker register|records")
	}
}
