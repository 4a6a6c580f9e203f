"""pgcli loads its completions and runs its backslash commands."""
import os

from pgcli.completion_refresher import CompletionRefresher
from pgcli.pgcompleter import PGCompleter
from pgcli.pgexecute import PGExecute
from pgspecial.main import PGSpecial
from prompt_toolkit.document import Document

executor = PGExecute(os.environ["PGDATABASE"], os.environ["PGUSER"], "", os.environ["PGHOST"], os.environ["PGPORT"])
special = PGSpecial()


def run(text):
    for result in executor.run(text, special):
        assert result[5], (text, result)


run("""CREATE TABLE shelf (id serial PRIMARY KEY, label text CHECK (label <> '')) PARTITION BY HASH (id);
       CREATE TABLE book (shelf int REFERENCES shelf); CREATE VIEW labels AS SELECT label FROM shelf;
       CREATE FUNCTION twice(n int DEFAULT 1, m int DEFAULT 2) RETURNS int LANGUAGE sql AS 'SELECT n * m'""")
completer = PGCompleter(smart_completion=True, pgspecial=special)
for refresh in CompletionRefresher.refreshers.values():
    refresh(completer, executor)
for typed, wanted in [("SELECT * FROM shelf WHERE lab", "label"), ("SELECT twi", "twice"), ("SELECT * FROM book JOIN ", "shelf ON")]:
    assert any(found.text.startswith(wanted) for found in completer.get_completions(Document(typed), None)), typed
for command in "l+ d dt+ di+ ds+ dv+ dm+ df+ dT+ dD+ dn+ du+ db dx dp ddp dF dE".split() + ["d+ shelf", "d+ book", "d+ labels", "sf twice"]:
    run("\\" + command)
