"""Prints what does not depend on timing or on the server's own work of a report that pgBadger has written as JSON."""
import json
import sys

report = {name: section.get("postgres", {}) for name, section in json.load(sys.stdin).items() if isinstance(section, dict)}


def show(title: str, values) -> None:
    for value in sorted(map(str, values)):
        print(f"{title}: {' '.join(value.split())}")


def counts(section: dict) -> list[str]:
    return [f"{kind} {count}" for kind, count in section.items() if "duration" not in kind]


minutes = [minute for day in report["per_minute_info"].values() for hour in day.values() for minute in hour.values()]
show("statements of the application", counts(report["application_info"]["till"]))
show("statements of the user", counts(report["user_info"]["shop"]))
show("query", (f"{query} {facts.get('count')}" for query, facts in report["normalyzed_info"].items() if "stock" in query))
show("messages", (f"{step} {sum(minute.get(step, 0) for minute in minutes)}" for step in ("prepare", "bind", "execute")))
show("event", (f"{error} {facts['count']} {facts['statement']}" for error, facts in report["error_info"].items() if "shop" in facts.get("db", [])))
show("lock", (f"{mode} {facts['count']} {sorted(facts)}" for mode, facts in report["lock_info"].items()))
show("waited", (wait[2:7] for wait in report["top_locked_info"]))
show("temporary files", {str(file[2:7]) for file in report["top_tempfile_info"] if file[0] > 0})
show("connections", report["connection_info"]["database_host"]["shop"].items())
show("sessions", [report["session_info"]["database"]["shop"]["count"]])
show("vacuumed", (table for table, facts in report["autovacuum_info"]["tables"].items() if "stock" in table and "tuples" in facts))
show("analyzed", (table for table in report["autoanalyze_info"]["tables"] if "stock" in table))
