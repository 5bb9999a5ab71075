package testengine

import "context"

// startFollowing makes a tab follow the query of a command "follow", and returns the command's action. The tab reports
// each reply and each error, until the query ends or a command "unfollow" stops it.
func (c *cluster) startFollowing(t *tab, cmd *command) action {
	ctx, stop := context.WithCancel(c.ctx)
	c.followed[cmd.Followed] = stop
	return withoutReply(func(context.Context) error {
		listener, _, err := t.streams()
		if err != nil {
			return err
		}
		c.jobs.Go(func() {
			for reply, err := range listener.Follow(ctx, cmd.Name, cmd.Input) {
				if ctx.Err() == nil {
					c.recorder.add(event{Type: "followed_reply", Followed: cmd.Followed, Value: reply, Error: newErrorBody(err)})
				}
			}
			c.recorder.add(event{Type: "followed_ended", Followed: cmd.Followed})
		})
		return nil
	})
}
