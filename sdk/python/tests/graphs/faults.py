"""Takes each fix out of a copy of the package, and checks that the differential test then fails.

python faults.py [NAME...]
"""

import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

ROUNDS = 300

#: A file of baton.langgraph, a text that it has once, and what replaces that text.
FAULTS = {
    "permanent-failure-retried": ("_failures.py", "return isinstance(error, _FAULTS_OF_CODE)", "return False"),
    "transient-failure-final": ("_failures.py", "return isinstance(error, _FAULTS_OF_CODE)", "return True"),
    "steps-per-attempt": ("_runs.py", "int(self) - used", "int(self)"),
    "steps-per-attempt-in-subgraphs": (
        "_checkpoints.py",
        "(not record.ns or selected.get(_RESUMING))",
        "not record.ns",
    ),
    "stateful-subgraph-drops-input": ("_checkpoints.py", "selected[_RESUMING] = False", "pass"),
    "input-taken-twice": (
        "_saver.py",
        "if progress.run.advanced:\n            return None",
        "if False:\n            return None",
    ),
    "answers-not-saved-first": ("_saver.py", "if questions and questions.were_asked:", "if False:"),
    "answered-question-listed": (
        "_questions.py",
        "if ASKED not in slots or RESULT in slots:\n            return None\n        taken = await self._decode(slots.get(TAKEN))\n"
        "        answers = max(taken, await self._decode(slots.get(GIVEN)), key=len)\n        asked = slots[ASKED]\n        if len",
        "taken = answers = await self._decode(slots.get(TAKEN))\n        asked = slots[ASKED]\n        if False and len",
    ),
    "two-questions-share-an-id": ("_questions.py", 'f"{id}.{len(answers)}"', 'f"{id}.0"'),
    "answer-goes-to-outer-node": (
        "_checkpoints.py",
        'self._askers.setdefault(interrupt, (ns, id or "", task_id))',
        '(ns, id or "", task_id)',
    ),
    "tools-of-a-node-share-a-key": ("_keys.py", "state, scope.call])", "state])"),
    "equal-calls-share-a-key": ("_scopes.py", "{parent.draw(name)}", "0"),
    "retry-counts-on": ("_scopes.py", "self._spare.clear()", "self._spare.clear(); self._counts = failed.node._counts"),
    "stopped-input-lost": ("_agent.py", "await _Input.save(tx, thread, work)", "pass"),
    "failed-edit-ends-run": (
        "_edits.py",
        "    base = await saver.aget_tuple(config)",
        '    await graph.copy({"checkpointer": saver}).aupdate_state(config, None, END)\n    base = await saver.aget_tuple(config)',
    ),
    "edit-skips-subgraphs": ("_edits.py", 'if ns and ":" not in ns', "if False"),
    "key-per-attempt": ("_keys.py", "[self.task.session,", "[self.task.attempt,"),
    "edit-applied-twice": ("_agent.py", "if unsaved:", "if True:"),
    "edit-keeps-history": ("_agent.py", "await saver.aprune([t.key])\n", "pass\n"),
    "prune-keeps-pieces": ("_prune.py", "previous.keys() - used", "()"),
    "prune-keeps-subgraphs": ("_prune.py", '":" not in record.ns or', "True or"),
    "prune-drops-strings": ("_prune.py", '+ "/" in strings}', '+ "/" in ()}'),
    "prune-drops-answers": ("_prune.py", '+ "/" in writes}', '+ "/" in ()}'),
    "large-output-not-cut": ("_messages.py", "text[:_CHARACTERS_MAX]", "text"),
}


def is_caught(name):
    file, text, replacement = FAULTS[name]
    with tempfile.TemporaryDirectory() as folder:
        shutil.copytree(Path(__file__).parents[2] / "src" / "baton", Path(folder, "baton"))
        path = Path(folder, "baton", "langgraph", file)
        source = path.read_text()
        assert source.count(text) == 1, f"update the fault {name}: {file} must have its text once"
        path.write_text(source.replace(text, replacement))
        result = subprocess.run(
            [sys.executable, Path(__file__).with_name("differential.py"), str(ROUNDS)],
            capture_output=True,
            text=True,
            env={**os.environ, "PYTHONPATH": folder, "BATON_SEED": "1"},
        )
    seed = re.search(r"BATON_SEED=(\d+)", result.stdout)
    print(f"{name}: " + (f"caught by the seed {seed[1]}" if seed else f"NOT CAUGHT {result.stderr}"), flush=True)
    return bool(seed)


if __name__ == "__main__":
    sys.exit(not all([is_caught(name) for name in sys.argv[1:] or FAULTS]))
