package main

import (
	"encoding/json"
	"errors"
	"strings"
	"time"

	"github.com/baton-cluster/baton/server"
)

const (
	questionBytesMax = 500
	wordTime         = 90 * time.Millisecond // for each word
)

// text is the fixed answer that stands in for a language model's output.
var text = strings.Fields(`Good question. While you read this, press “Deploy”. Each of
the three servers stops in turn and starts again, as for a new version. This answer belongs
to your session, and the session moves to another server while it is written. The servers
agree on each word before you see it, so no word is missing and none comes twice. You may
also reload the page, lose your network for a minute, or close the lid of your laptop: the
answer is written without you, and you find it when you return. Usually a deploy cuts such an
answer off, and the visitor has to ask again. Here the page has no code for it.`)

// word is the message that a page receives for each word.
type word struct {
	N    int64  `json:"n"` // from 1
	Text string `json:"text"`
	More bool   `json:"more"`
}

// registerAnswers writes an answer, one word for each alarm. A word is committed together with the
// alarm for the next one, so the answer goes on whichever server stops.
func registerAnswers(mux *server.Mux) {
	mux.Handle("ask", func(tx *server.Tx, question []byte) ([]byte, error) {
		if len(question) == 0 || len(question) > questionBytesMax {
			return nil, errors.New("a question has 1 to 500 bytes")
		}
		tx.Delete("words")
		if err := tx.Put("question", question); err != nil {
			return nil, err
		}
		return nil, tx.SetAlarm("next word", time.Now(), nil)
	})
	mux.OnAlarm(func(tx *server.Tx, name string, _ []byte) error {
		n, err := tx.Incr("words", 1)
		if err != nil {
			return err
		}
		w := word{N: n, Text: text[n-1], More: int(n) < len(text)}
		if w.More {
			if err := tx.SetAlarm(name, time.Now().Add(wordTime), nil); err != nil {
				return err
			}
		}
		message, err := json.Marshal(w)
		if err != nil {
			return err
		}
		return tx.Push(message)
	})
	// chat returns the question and the answer so far, for a page that was reloaded.
	mux.HandleRead("chat", func(v *server.View, _ []byte) ([]byte, error) {
		question, _ := v.Get("question")
		count, _ := v.Get("words")
		var n int
		_ = json.Unmarshal(count, &n) // none yet: 0
		return json.Marshal(map[string]any{"question": string(question), "words": text[:n]})
	})
}
