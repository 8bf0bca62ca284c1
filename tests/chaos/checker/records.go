package main

import "github.com/anishathalye/porcupine"

// The model of a few records with numbers, whose operations are whole transactions. Transactions are strictly
// serializable exactly if this one object is linearizable.
var records = porcupine.Model{
	Init: func() any { return store{} },
	Step: func(state, input, _ any) (bool, any) {
		next := state.(store)
		isPossible := next.run(input.(transaction))
		return isPossible, next
	},
}

// The zero value stands for a key without a record.
type record struct {
	Exists bool
	Number int64
}

// An array, so that Porcupine can copy and compare states.
type store [8]record

// A step is a comparison or an operation. Key is an index into the store.
type step struct {
	Kind    string
	Key     int
	Operand record
}

// Succeeded is nil if the client does not know which branch ran, and Results if it has not got them.
type transaction struct {
	When, Then, Otherwise []step
	Succeeded             *bool
	Results               []record
}

// run applies a transaction, and reports whether the client may have got its answer from this state.
func (s *store) run(t transaction) bool {
	branch, succeeded := t.Then, true
	for _, comparison := range t.When {
		if !s.holds(comparison) {
			branch, succeeded = t.Otherwise, false
		}
	}
	if t.Succeeded != nil && *t.Succeeded != succeeded {
		return false
	}
	if t.Results != nil && len(t.Results) != len(branch) {
		return false
	}
	for position, operation := range branch {
		if result := s.apply(operation); t.Results != nil && t.Results[position] != result {
			return false
		}
	}
	return true
}

func (s *store) holds(comparison step) bool {
	found := s[comparison.Key]
	switch comparison.Kind {
	case "equal":
		return found == comparison.Operand
	case "at least":
		return found.Exists && found.Number >= comparison.Operand.Number
	}
	panic("unknown comparison: " + comparison.Kind)
}

// apply returns the result of an operation. The model has no versions, so that of a "put" is empty.
func (s *store) apply(operation step) record {
	switch operation.Kind {
	case "get":
		return s[operation.Key]
	case "put":
		s[operation.Key] = operation.Operand
		return record{}
	case "add":
		s[operation.Key] = record{true, s[operation.Key].Number + operation.Operand.Number}
		return s[operation.Key]
	}
	panic("unknown operation: " + operation.Kind)
}
