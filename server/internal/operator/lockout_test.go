package operator

import (
	"os"
	"strings"
	"testing"

	"github.com/baton-cluster/baton/admin"
	"github.com/baton-cluster/baton/rpcnet/peer"
	"github.com/baton-cluster/baton/test/rig"
)

// aftermath says what is left of a thief's call of an admin method after a lock-out.
type aftermath struct {
	// endedBy says how the lock-out ends the effect.
	endedBy string
	// overBecause says why nothing goes on after the call. What it has read or destroyed cannot be taken back.
	overBecause string
	// stays is the command under which the page about lock-outs tells the operator how to undo an effect that stays.
	stays string
}

// aftermaths classifies each method that does more than inspect. If a method sets up something that gives access or data
// later, the lock-out must end it: record its maker, and decide about it in package trust.
var aftermaths = map[string]aftermath{
	admin.MethodCreateOperator.Path:  {endedBy: "the credential is revoked"},
	admin.MethodCreateAPIToken.Path:  {endedBy: "the token is revoked"},
	admin.MethodCreateJoinToken.Path: {endedBy: "the token is removed, and the operator decides about its nodes"},
	admin.MethodCreateOpenToken.Path: {endedBy: "the key ring is replaced", stays: "token create --role open"},
	admin.MethodRotateKeys.Path:      {endedBy: "the key ring is replaced"},
	admin.MethodSetBackupPolicy.Path: {endedBy: "the target and the keys are revoked", stays: "settings set"},

	admin.MethodBackup.Path:              {overBecause: "it reads, and its connection is closed"},
	admin.MethodRequestBase.Path:         {overBecause: "it writes one base, as the policy says"},
	admin.MethodResumeBackup.Path:        {overBecause: "it lets nodes upload as the policy says"},
	admin.MethodFormerBackups.Path:       {overBecause: "it reads"},
	admin.MethodDeleteFormerBackups.Path: {overBecause: "it deletes files once, and none of the cluster's own backup"},
	admin.MethodDebug.Path:               {overBecause: "it reads"},
	admin.MethodReadSession.Path:         {overBecause: "it reads"},
	admin.MethodReadItems.Path:           {overBecause: "it reads"},
	admin.MethodAudit.Path:               {overBecause: "it checks the replicas once"},
	admin.MethodErase.Path:               {overBecause: "it erases what was deleted before"},
	admin.MethodFinalizeUpgrade.Path:     {overBecause: "the level cannot fall again"},
	admin.MethodDecideTimeJump.Path:      {overBecause: "it decides one jump"},
	admin.MethodRetryFailures.Path:       {overBecause: "the work runs once more"},
	admin.MethodResolveDeadLetter.Path:   {overBecause: "the message is sent or gone"},
	admin.MethodDiscardFailures.Path:     {overBecause: "the work is gone"},
	admin.MethodBeginRestore.Path:        {overBecause: "an unfinished restore expires"},
	admin.MethodStageRestore.Path:        {overBecause: "an unfinished restore expires"},
	admin.MethodMigrate.Path:             {overBecause: "a move ends by its deadline"},
	admin.MethodMigrateConnection.Path:   {overBecause: "a move ends by its deadline"},
	admin.MethodAbortMigration.Path:      {overBecause: "the move has ended"},
	admin.MethodUndrain.Path:             {overBecause: "the node serves as any other"},
	admin.MethodFence.Path:               {overBecause: "the node registers again"},
	admin.MethodTransferLeader.Path:      {overBecause: "any voter may lead"},
	admin.MethodBalanceCells.Path:        {overBecause: "it ends when the cells have their shares"},
	admin.MethodEndLogins.Path:           {overBecause: "the logins have ended"},
	admin.MethodResetSite.Path:           {overBecause: "an import needs a token, and the site's next save forbids imports again"},
	admin.MethodRevokeJoinToken.Path:     {overBecause: "the lock-out removes all join tokens anyway"},

	admin.MethodReplaceSecret.Path:  {stays: "session replace-secret"},
	admin.MethodEndRestore.Path:     {stays: "session restore"},
	admin.MethodRestoreMany.Path:    {stays: "session restore"},
	admin.MethodOpenSession.Path:    {stays: "session open"},
	admin.MethodCallSession.Path:    {stays: "session call"},
	admin.MethodCloseSession.Path:   {stays: "session close"},
	admin.MethodSetLimits.Path:      {endedBy: "the operator decides about the access rules", stays: "settings set"},
	admin.MethodDisconnect.Path:     {stays: "clients disconnect"},
	admin.MethodLiftRevocation.Path: {stays: "clients allow"},
	admin.MethodDrain.Path:          {stays: "drain"},
	admin.MethodRebalance.Path:      {stays: "rebalance"},
	admin.MethodUpdateJob.Path:      {stays: "moves"},
	admin.MethodLeave.Path:          {stays: "leave"},
	admin.MethodPromote.Path:        {stays: "raft"},
	admin.MethodReplace.Path:        {stays: "raft"},
	admin.MethodRemoveServer.Path:   {stays: "raft"},
	admin.MethodRemoveCell.Path:     {stays: "cells remove"},
	admin.MethodPauseHandoffs.Path:  {stays: "cells pause"},
	admin.MethodRevokeAPIToken.Path: {stays: "token revoke"},
	admin.MethodRevokeOperator.Path: {stays: "token revoke"},
	admin.MethodLockOut.Path:        {stays: "lock-out"},
}

func TestEveryMethodIsClassifiedForLockOuts(t *testing.T) {
	page, err := os.ReadFile("../../../docs/security/operators.md")
	rig.Must(t, err)
	_, section, _ := strings.Cut(string(page), "\n## What stays\n")
	section, _, _ = strings.Cut(section, "\n## ")

	var cfg Config
	startOperators(t, func(_ *testLog, c *Config) { cfg = *c })
	cfg.Services = peer.NewServices()
	routes := New(cfg).routes
	for path, r := range routes {
		if r.access != admin.Inspects && aftermaths[path] == (aftermath{}) {
			t.Errorf("%s: what is left of a thief's call after a lock-out? Add the method to aftermaths", path)
		}
	}
	for path, a := range aftermaths {
		if routes[path].route == nil {
			t.Errorf("%s has no route", path)
		}
		if a.stays != "" && !strings.Contains(section, "`"+a.stays+"`") {
			t.Errorf("%s: the section \"What stays\" of the page about lock-outs lacks `%s`", path, a.stays)
		}
	}
}
