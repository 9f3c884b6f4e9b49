#!/usr/bin/env python3
"""Writes the tables of docs/concepts/performance.md from one run of kube-load and app-load.

    tools/release/figures.py KUBE_OUTPUT KUBE_WORK APP_WORK

KUBE_OUTPUT is a file with all that kube-load has printed. The others are the folders `WORK` of the two workloads.
"""
import json
import re
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

ROOT = Path(__file__).resolve().parents[2]
SYSTEMS = ("narthex", "prometheus", "victoria")
Request = dict[str, Any]


class Row(NamedTuple):
    title: str
    unit: str
    figures: dict[str, float]


def kube_rows(output: str, work: Path) -> list[Row]:
    requests: list[Request] = json.loads((work / "queries.json").read_text())

    def millis(wanted: Callable[[str], bool]) -> dict[str, float]:
        return {name: sum(one["ms"][name] for one in requests if wanted(one["set"])) for name in SYSTEMS}

    def printed(pattern: str) -> dict[str, float]:
        found = {name: float(value) for name, value in re.findall(rf"^(\w+) +{pattern}", output, re.MULTILINE)}
        if "narthex" not in found:
            sys.exit(f"the output of kube-load has no line that matches {pattern}")
        if "vmalert" in found:
            found["victoria"] += found.pop("vmalert")
        return found

    lookups = ("label values", "series", "explore")
    size = printed(r"([\d.]+) B a sample")
    return [
        Row("all panels, without result caches", "ms", millis(lambda name: name not in ("rules", *lookups))),
        Row("all panels a step later, with result caches", "ms", printed(r"(\d+) CPU ms:")),
        Row("lists of labels and series", "ms", millis(lambda name: name in lookups)),
        Row("the rules as queries, without summaries", "ms", millis(lambda name: name == "rules")),
        Row("30 s of scraping", "ms", printed(r"scraping, in 30 s: (\d+)")),
        Row("30 s of scraping and rules", "ms", printed(r"scraping and rules, in 30 s: (\d+)")),
        Row("anonymous memory meanwhile", "MiB", printed(r"scraping and rules.*RssAnon (\d+)")),
        Row("remote write, per sample", "µs", printed(r".*later scrapes: ([\d.]+)")),
        Row("size of a sample in a day of history", "B", size),
        Row("the same as Parquet", "B", {**size, "narthex": size["parquet"]}),
    ]


def app_rows(work: Path) -> list[Row]:
    results: dict[str, list[Request]] = {name: json.loads((work / f"data-{name}.json").read_text()) for name in SYSTEMS}

    def millis(cost: str, wanted: Callable[[Request], bool], systems: tuple[str, ...] = SYSTEMS) -> dict[str, float]:
        return {name: sum(one[cost] for one in results[name] if wanted(one)) for name in systems}

    def is_float(request: Request) -> bool:
        return not request["native"]

    def over(hours: int) -> Callable[[Request], bool]:
        return lambda one: is_float(one) and one["hours"] == hours and one["path"].startswith("query")

    def native(cost: str, name: str) -> dict[str, float]:
        return millis(cost, lambda one: one["set"] == name, SYSTEMS[:2])

    return [
        Row("all requests, without result caches", "ms", millis("first", is_float)),
        Row("of which panels over an hour", "ms", millis("first", over(1))),
        Row("of which panels over a week", "ms", millis("first", over(168))),
        Row("opening all dashboards, with result caches", "ms", millis("open", is_float)),
        Row("refreshing them", "ms", millis("refresh", is_float)),
        Row("of which Pyrra's page", "ms", millis("refresh", lambda one: one["set"] == "pyrra-page")),
        Row("native histograms: panels", "ms", native("first", "pyrra-page-native")),
        Row("native histograms: repeated rules", "ms", native("refresh", "pyrra-rules-native")),
    ]


def ratios(row: Row) -> list[str]:
    """Ratios above 1 are bold."""
    found = [row.figures["narthex"] / row.figures[peer] if peer in row.figures else None for peer in SYSTEMS[1:]]
    return ["" if ratio is None else f"**{ratio:.2f}**" if ratio > 1 else f"{ratio:.2f}" for ratio in found]


def amount(row: Row) -> str:
    value = row.figures["narthex"]
    return f"{value:,.{0 if row.unit in ('ms', 'MiB') else 2}f} {row.unit}"


def replace_table(page: str, name: str, head: list[str], rows: list[list[str]]) -> None:
    """Replaces the table below the comment `<!-- figures: NAME -->`."""
    lines = [f"| {' | '.join(cells)} |\n" for cells in [head, *rows]]
    lines.insert(1, "|---|" + "---:|" * (len(head) - 1) + "\n")
    path = ROOT / page
    text, count = re.subn(rf"(<!-- figures: {name} -->\n\n)(\|.*\n)+", lambda old: old[1] + "".join(lines), path.read_text())
    if count != 1:
        sys.exit(f"{page} has no table below <!-- figures: {name} -->")
    path.write_text(text)


def main() -> None:
    if len(sys.argv) != 4:
        sys.exit(__doc__)
    output, kube_work, app_work = map(Path, sys.argv[1:])
    tables = {"app-load": app_rows(app_work), "kube-load": kube_rows(output.read_text(), kube_work)}
    for name, rows in tables.items():
        cells = [[row.title, amount(row), *ratios(row)] for row in rows]
        replace_table("docs/concepts/performance.md", name, ["", "Narthex", "÷ Prometheus", "÷ VictoriaMetrics"], cells)


main()
