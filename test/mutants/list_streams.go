package mutants

// streamMutants break the rules of streams.
var streamMutants = []Mutant{
	{
		// The first step of a message runs its hook, and marks it in the owner's memory. The second raises the count.
		Name:      "stream-count-apart",
		Invariant: "B1",
		Fault:     "the count of a stream's messages is committed after the Write of their hook",
		Storm:     "crash",
		Complaint: `has got \d+ messages again`,
		Edits: []Edit{
			{
				"worker/stream_hooks.go",
				"\t\tinfo, err := tx.TakeMessage(e.message.Timer.GetKey(), e.message.Message)\n",
				"\t\tvar err error\n\t\tif m := e.message.Message; m.Continues() {\n" +
					"\t\t\t_, err = tx.TakeMessage(e.message.Timer.GetKey(), wire.NewStreamPiece(m.Format(), m.Payload(), false))\n" +
					"\t\t\treturn nil, err\n\t\t}\n\t\tinfo, _ := tx.Stream(e.message.Timer.GetKey())\n",
			},
			{
				"worker/stream_hooks.go",
				"func (m *streamMessage) finish(b *batch, r *request, _ *wire.Result, err error) {\n",
				"func (m *streamMessage) finish(b *batch, r *request, _ *wire.Result, err error) {\n" +
					"\tif err == nil {\n\t\tm.Message[0] |= 0x80\n\t}\n",
			},
		},
	},
	{
		Name:      "stream-checkpoint-apart",
		Invariant: "B4",
		Fault:     "a task's checkpoint is committed after its messages",
		Storm:     "crash",
		Complaint: `tokens were sent, but the checkpoint is|has got \d+ messages again`, // a crash between them repeats tokens
		Edits: []Edit{
			{
				"worker/task/streams.go",
				"\treply, err := r.steps.sendReport(report)\n",
				"\treply, err := r.send(&wire.TaskReport{StreamSends: report.StreamSends})\n" +
					"\tif err == nil {\n\t\treport.StreamSends = nil\n\t\t_, err = r.steps.sendReport(report)\n\t}\n",
			},
		},
	},
}
