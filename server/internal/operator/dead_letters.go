package operator

import (
	"cmp"
	"context"
	"fmt"
	"strconv"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/internal/wire"
	"github.com/baton-cluster/baton/store/state"
)

func parseDeadLetterID(id string) (uint64, error) {
	cause, err := strconv.ParseUint(id, 16, 64)
	if err != nil {
		return 0, wire.Errorf(wire.Code_BAD_REQUEST, "%q is not the id of a dead letter: see baton session dead-letters", wire.Clip(id, 32))
	}
	return cause, nil
}

func (o *Operator) listDeadLetters(ctx context.Context, f admin.DeadLetterFilter) ([]admin.DeadLetter, error) {
	after, err := parseDeadLetterID(cmp.Or(f.After, "0"))
	if err = cmp.Or(err, o.cfg.CatchUp(ctx)); err != nil {
		return nil, err
	}
	page := []admin.DeadLetter{}
	o.cfg.State.View(func(st *state.Reader) {
		for m := range st.DeadLettersAfter(after) {
			if len(page) == admin.DeadLettersPage {
				break
			}
			user := ""
			if m.Caller().Kind == wire.CallerUser {
				user = m.Caller().Name
			}
			page = append(page, admin.DeadLetter{
				ID: fmt.Sprintf("%016x", m.GetCause()), From: m.GetFrom(), To: m.GetTo(), Method: m.GetMethod(),
				Code: m.GetFailure().Label(), Bytes: len(m.GetPayload()), User: user, IdempotencyKey: m.GetTaskKey(),
			})
		}
	})
	return page, nil
}

func (o *Operator) resolveDeadLetter(ctx context.Context, req admin.DeadLetterRequest) (none struct{}, _ error) {
	cause, err := parseDeadLetterID(req.ID)
	if err != nil {
		return none, err
	}
	resolve := &wire.ResolveDeadLetter{Cause: cause, Discard: req.Discard}
	res, err := o.cfg.Group.ProposeWait(ctx, &wire.Command{Kind: &wire.Command_ResolveDeadLetter{ResolveDeadLetter: resolve}})
	if err == nil && res[0].GetCode() != wire.Code_OK {
		err = wire.Errorf(res[0].GetCode(), "the receiver cannot take the message")
	}
	return none, err
}

func (a allCells) listDeadLetters(ctx context.Context, f admin.DeadLetterFilter) ([]admin.DeadLetter, error) {
	byID := func(a, b admin.DeadLetter) int { return cmp.Compare(a.ID, b.ID) }
	return mergeLists(ctx, a.o, admin.MethodDeadLetters, f, admin.DeadLettersPage, byID)
}

func (a allCells) resolveDeadLetter(ctx context.Context, req admin.DeadLetterRequest) (none struct{}, err error) {
	for _, r := range callAllCells(ctx, a.o, admin.MethodResolveDeadLetter, req) {
		err = cmp.Or(err, r.err)
	}
	return none, err
}
