package cli

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/baton-cluster/baton"
)

// Exit codes. Scripts rely on them, so they must not change.
const (
	exitOK        = 0
	exitFailed    = 1
	exitUsage     = 2
	exitNoCluster = 3
	exitRefused   = 4
	exitViolation = 5
)

// usageError is an invalid command line. command is the command whose --help is suggested.
type usageError struct {
	error
	command string
}

func (e usageError) Unwrap() error { return e.error }

// checkSelection fails if a user's name has selected nothing and has white space around it, such as the line ending of a list from
// Windows. The name is not trimmed, because a user can have such a name.
func checkSelection(user string, isEmpty bool, command string) error {
	if !isEmpty || strings.TrimSpace(user) == user {
		return nil
	}
	return usageError{fmt.Errorf("nothing belongs to the user %q, whose name begins or ends with white space", user), command}
}

// toUsageError converts a bad_request error, which means an invalid setting, to a usage error of
// command. It returns other errors unchanged.
func toUsageError(err error, command string) error {
	var typed *baton.Error
	if errors.As(err, &typed) && typed.Code.String() == "bad_request" {
		return usageError{errors.New(typed.Message), command}
	}
	return err
}

// localError is a failure on this machine, for example of a file, a port or a child process. Its
// exit code is 1 even if it wraps a baton.Error.
type localError struct{ error }

func (e localError) Unwrap() error { return e.error }

// violation is the error of a check that found a violation and has printed the details. Its exit
// code is 5.
type violation struct{ msg string }

func (e violation) Error() string { return e.msg }

// childStatus is the exit code of a process that has reported its own failure. The program exits with it, and prints nothing.
type childStatus int

func (s childStatus) Error() string { return "exit status " + strconv.Itoa(int(s)) }

// unreachableCells is the error for cells that have no leader or do not respond. Its exit code is 3.
type unreachableCells []string

func (e unreachableCells) Error() string {
	return "these cells are unreachable or have no leader that serves, so their sessions are not served: " +
		strings.Join(e, ", ") + "; start their nodes, or see the reason above"
}

// exitCode returns the process's exit code for the error of a command.
func exitCode(err error) int {
	var (
		usage usageError
		local localError
		found violation
		child childStatus
		typed *baton.Error
	)
	switch {
	case err == nil:
		return exitOK
	case errors.As(err, &child):
		return int(child)
	case errors.As(err, &usage):
		return exitUsage
	case errors.As(err, &found):
		return exitViolation
	case errors.As(err, &local):
		return exitFailed
	case errors.As(err, &typed):
		switch typed.Code.String() {
		case "unavailable", "not_leader", "deadline_exceeded":
			return exitNoCluster
		case "internal":
			return exitFailed
		}
		return exitRefused
	case errors.Is(err, context.DeadlineExceeded), errors.As(err, new(unreachableCells)), errors.As(err, new(incompleteErasure)):
		return exitNoCluster
	}
	return exitFailed
}

// isTransient reports whether err means that the cluster, or one of its cells, is unavailable at the moment.
func isTransient(err error) bool {
	return exitCode(err) == exitNoCluster || baton.CodeOf(err).String() == "retry"
}

// printedError is the error of a command that has already printed its result. With --json, no error
// object is printed after that result.
type printedError struct{ error }

func (e printedError) Unwrap() error { return e.error }

// markPrintedIf marks err as a printedError if json is set, so that --json prints only one object.
func markPrintedIf(json bool, err error) error {
	if json {
		return printedError{err}
	}
	return err
}

// errorJSON is the object that --json prints for an error.
type errorJSON struct {
	Error struct {
		Code      string `json:"code"`
		Message   string `json:"message"`
		Retryable bool   `json:"retryable"`
		Leader    string `json:"leader"`
	} `json:"error"`
}

// toErrorJSON converts an error with the exit code code to the object that --json prints.
func toErrorJSON(err error, code int) errorJSON {
	var out errorJSON
	var typed *baton.Error
	out.Error.Message = err.Error()
	switch {
	case code == exitUsage:
		out.Error.Code = "usage"
	case errors.As(err, &typed):
		out.Error.Code = typed.Code.String()
		out.Error.Message = typed.Message
		out.Error.Retryable = typed.Code.Retryable()
		out.Error.Leader = typed.Leader
	case code == exitNoCluster:
		out.Error.Code, out.Error.Retryable = "unavailable", true
	default:
		out.Error.Code = "failed"
	}
	return out
}
