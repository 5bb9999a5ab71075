package application

import (
	"errors"
	"strings"
	"testing"

	"github.com/baton-cluster/baton"
	"github.com/baton-cluster/baton/handlers"
)

func TestUsersGetOnlyTheTextOfAnAppError(t *testing.T) {
	const text = "swordfish"
	for code, fail := range map[baton.Code]func() error{
		baton.CodeApplicationError: func() error { return baton.AppError("no", text) },
		baton.CodeHandlerError:     func() error { return errors.New(text) },
		baton.CodeHandlerPanic:     func() error { panic(text) },
	} {
		register := func(mux *handlers.Mux) {
			mux.Handle("write", func(*handlers.Tx, []byte) ([]byte, error) { return nil, fail() })
			mux.HandleRead("read", func(*handlers.View, []byte) ([]byte, error) { return nil, fail() })
			serveTalk(talkHooks{Message: func(*handlers.Tx, *talkServer, string) error { return fail() }})(mux)
		}
		run(t, register, func(t *testing.T, a *app) {
			check := func(path string, err error, wantsText bool) {
				t.Helper()
				if baton.CodeOf(err) != code || strings.Contains(err.Error(), text) != wantsText {
					t.Errorf("%s: got %v, want the code %v; with its text: %v", path, err, code, wantsText)
				}
			}
			ctx, user, isPublic := t.Context(), a.open("s"), code == baton.CodeApplicationError
			_, err := user.Call(ctx, "write", nil)
			check("call", err, isPublic)
			_, err = user.Query(ctx, "read", nil)
			check("query", err, isPublic)
			for _, err := range user.Follow(ctx, "read", nil) {
				check("follow", err, isPublic)
				break
			}
			stream := openTalk(t, user, 0)
			if err := stream.Send(ctx, "hello"); err != nil {
				t.Fatal(err)
			}
			_, err = recvEnd(t, stream, 0)
			check("stream", err, isPublic)
		})
	}
}
