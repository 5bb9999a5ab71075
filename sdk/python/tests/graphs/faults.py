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

#: These faults have lost data, or have doubled an effect.
#: A file of baton.langgraph, a text that it has once, what replaces that text, and the expected complaint.
FAULTS = {
    "input-taken-twice": (
        "_saver.py",
        "if progress.run.advanced:\n            return None",
        "if False:\n            return None",
        "messages after action",
    ),
    "answers-not-saved-first": (
        "_saver.py",
        "if questions and questions.were_asked:",
        "if False:",
        "a question has taken a second answer",
    ),
    "turns-share-a-key": ("_keys.py", "[watcher.turn, effect,", "[effect,", "two effects share a key"),
    "answer-begins-a-turn": (
        "_saver.py",
        "if progress.is_repeated or continues:",
        "if progress.is_repeated:",
        "an effect has two keys",
    ),
    "pruning-forgets-the-turn": ("_prune.py", "/{store.turn_of(writer)}", "/", "an effect has two keys"),
    "steps-granted-again": ("_runs.py", "if self.is_repeated and limit and", "if False and", "error after action"),
    "counters-granted-again": (
        "_checkpoints.py",
        "saved.pending_writes.extend(writes)",
        "pass",
        "messages after action",
    ),
    "unknown-error-retried": (
        "_failures.py",
        "return any(isinstance(cause,",
        "return True or any(isinstance(cause,",
        "a permanent failure was retried",
    ),
    "stopped-input-lost": ("_agent.py", "await _Input.save(tx, thread, work)", "pass", "no_checkpoint"),
    "edit-applied-twice": ("_agent.py", "if unsaved:", "if True:", "an edit or a pruning has failed"),
}


def is_caught(name):
    file, text, replacement, complaint = FAULTS[name]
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
    if not seed or f"Error: {complaint}" not in result.stderr:
        print(f"{name}: NOT CAUGHT by {complaint!r}\n{result.stderr}", flush=True)
        return False
    print(f"{name}: caught by the seed {seed[1]}", flush=True)
    return True


if __name__ == "__main__":
    sys.exit(not all([is_caught(name) for name in sys.argv[1:] or FAULTS]))
