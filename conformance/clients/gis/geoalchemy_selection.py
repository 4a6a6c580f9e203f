"""A plugin of pytest that keeps GeoAlchemy2's tests for PostgreSQL. The others would look for other servers."""
import pytest

# Parts of the names of tests that must fail, with the reasons.
FAILING = {}


def pytest_collection_modifyitems(items):
    items[:] = [item for item in items if hasattr(item, "callspec") and item.callspec.params.get("db_url") == "postgresql"]
    for item in items:
        for name, reason in FAILING.items():
            if name in item.nodeid:
                item.add_marker(pytest.mark.xfail(reason=reason))
