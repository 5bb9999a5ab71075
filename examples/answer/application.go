package main

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/baton-cluster/baton/server"
)

// tokenTime is how long the model takes for a token.
const tokenTime = 50 * time.Millisecond

// part is the reply to a reader: the tokens that it has not read yet.
type part struct {
	Tokens []string
	Last   string // the key of the last token, with which the reader requests the next part
	Done   bool
}

// newMux writes an answer, one token for each alarm. Each token is committed together
// with the alarm for the next one. So the answer goes on without a reader, and at the next
// owner if a node dies.
func newMux() *server.Mux {
	mux := server.NewMux()
	mux.Handle("ask", func(tx *server.Tx, question []byte) ([]byte, error) {
		if err := tx.Put("question", question); err != nil {
			return nil, err
		}
		return nil, tx.SetAlarm("next token", time.Now(), nil)
	})
	mux.OnAlarm(func(tx *server.Tx, name string, _ []byte) error {
		n, err := tx.Incr("count", 1)
		if err != nil {
			return err
		}
		question, _ := tx.Get("question")
		token, more := generateToken(string(question), int(n)-1)
		if err := tx.Put(fmt.Sprintf("token/%06d", n), []byte(token)); err != nil {
			return err
		}
		if more {
			err = tx.SetAlarm(name, time.Now().Add(tokenTime), nil)
		} else {
			err = tx.Put("done", nil)
		}
		if err != nil {
			return err
		}
		return tx.Push(nil) // notify the reader, which then queries the new tokens
	})
	mux.HandleRead("tokens", func(v *server.View, after []byte) ([]byte, error) {
		p := part{Last: string(after)}
		for key, token := range v.Scan("token/", p.Last) {
			p.Tokens, p.Last = append(p.Tokens, string(token)), key
		}
		_, p.Done = v.Get("done")
		return json.Marshal(p)
	})
	return mux
}

// generateToken returns the token at a position of the answer, and whether more follow.
// A real model would continue from the tokens so far.
func generateToken(question string, at int) (token string, more bool) {
	words := strings.Fields("You asked: " + question + " " + strings.Repeat("Here is one more sentence of a long answer. ", 10))
	return words[at], at+1 < len(words)
}
