// Reads the operations on each key as JSON from stdin, and prints the keys that Porcupine does not find linearizable.
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/anishathalye/porcupine"
)

// An operation writes or has read Value, which is empty if there is no record.
type operation struct {
	IsWrite      bool
	Value        string
	Call, Return int64
}

var register = porcupine.Model{
	Init: func() any { return "" },
	Step: func(state, input, _ any) (bool, any) {
		each := input.(operation)
		return each.IsWrite || each.Value == state, each.Value
	},
}

func main() {
	var keys map[string][]operation
	if err := json.NewDecoder(os.Stdin).Decode(&keys); err != nil {
		log.Fatal(err)
	}
	for key, operations := range keys {
		var history []porcupine.Operation
		for _, each := range operations {
			history = append(history, porcupine.Operation{Input: each, Call: each.Call, Return: each.Return})
		}
		if result := porcupine.CheckOperationsTimeout(register, history, time.Minute); result != porcupine.Ok {
			fmt.Printf("%s: %s\n", key, result)
		}
	}
}
