"""Measures fabricated clusters of four nodes on loopback, and prints the tables of docs/internals/scale.md, which has the method.

The defaults are the reference installation, but for a twentieth of its objects. The machine must do nothing else meanwhile.
"""

import argparse
import dataclasses
import json
import os
import pathlib
import signal
import sys

import aims
import full_disks
import many_objects
import repair
import report
from cluster import RequestFailed, RunFailed, Setup, port_range, progress

FULL_DISKS, MANY_OBJECTS, REPAIR = "full-disks", "many-objects", "repair"


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("--program", required=True, type=pathlib.Path, help="the build of bixi; `fabricate` lies beside it")
    parser.add_argument("--only", choices=[FULL_DISKS, MANY_OBJECTS, REPAIR], help="one of the measurements")
    parser.add_argument("--disks", type=int, default=8, help="of each node, 2 at least")
    parser.add_argument("--chunks", type=int, default=2_560_000, help="of the full cluster")
    parser.add_argument("--compressed", action="store_true", help="its chunks are compressed to a third; give three times as many")
    parser.add_argument("--metadata-only", action="store_true", help="leave the stores of the full cluster empty")
    parser.add_argument("--seconds", type=float, default=600, help="of light load, on the empty and on the full cluster")
    parser.add_argument("--objects", type=int, default=10_000_000, help="beside the chunks; and alone, against a tenth")
    parser.add_argument("--object-bytes", type=int, default=200, help="of the objects alone; empty ones are fabricated in bulk")
    parser.add_argument("--volumes", type=int, default=10_000, help="beside the chunks, all empty")
    parser.add_argument("--trees", type=int, default=10_000, help="beside the chunks, all empty")
    parser.add_argument("--memory-mib", type=int, default=512, help="of each node with these objects, as root; 0: no limit")
    parser.add_argument("--faultdev", type=pathlib.Path, help="the build of tests/faultdev: as root, measure a hard disk too")
    parser.add_argument("--repair-mib", type=int, default=3072, help="of real objects on the hard disks, 16384 at most")
    parser.add_argument("--rate-seconds", type=int, default=30, help="for each rate of PUTs or GETs")
    parser.add_argument("--absent-seconds", type=float, default=60, help="that a follower is stopped for")
    parser.add_argument("--in", dest="parent", type=pathlib.Path, metavar="DIR", help="where the clusters keep their data")
    # Below the ports that the kernel gives to clients, which could take that of a stopped node.
    parser.add_argument("--ports", type=port_range, default="15000-15999", metavar="FIRST-LAST", help="to listen on")
    parser.add_argument("--revision", default="unknown", help="printed above the tables, and not written into the page")
    parser.add_argument("--report", type=pathlib.Path, metavar="PAGE", help="replace the tables in this page")
    parser.add_argument("--json", type=pathlib.Path, metavar="FILE", help="also write the figures there")
    parser.add_argument("--check", action="store_true", help="fail if an aim is missed")
    args = parser.parse_args()
    if os.geteuid() != 0:
        progress("without root there is no hard disk and no limit of memory")
        args.faultdev, args.memory_mib = None, 0
    if args.only == REPAIR and not args.faultdev:
        parser.error("repair is measured on modelled hard disks, which need root and --faultdev")
    return args


def main() -> None:
    args = arguments()
    setup = Setup(args.program.resolve(), args.parent, args.disks, iter(args.ports))
    figures: dict[str, object] = {}
    missed: dict[str, list[str]] = {}

    def publish(name: str, table: str, measured: Setup = setup) -> None:
        """The page states the present product, so the revision and the verdict on the aims are only printed."""
        text = report.caption(measured) + table
        print(f"Code: {args.revision}.\n{text}{aims.verdict(missed[name]) if name in missed else ''}", flush=True)
        if args.report:
            report.write(args.report, name, text)
        if args.json:
            args.json.write_text(json.dumps(figures, indent=2))

    if args.only in (None, FULL_DISKS):
        flags = ["--metadata-only"] if args.metadata_only else []
        flags += ["--compressed"] if args.compressed else []
        empty = full_disks.measure(setup, 0, 0, args.seconds, flags, args.faultdev)
        flags += [f"--volumes={args.volumes}", f"--trees={args.trees}"]
        full = full_disks.measure(setup, args.chunks, args.objects, args.seconds, flags, args.faultdev)
        figures |= {"empty": dataclasses.asdict(empty), "full": dataclasses.asdict(full)}
        name = "compressed-disks" if args.compressed else FULL_DISKS
        missed[name] = aims.of_full_disks(empty, full)
        beside = f"The full cluster also has {args.volumes:,} volumes and {args.trees:,} trees.\n\n"
        publish(name, beside + report.of_full_disks(empty, full, args.seconds))
    if args.only in (None, MANY_OBJECTS):
        objects = many_objects.measure(setup, args.objects, args.object_bytes, args.memory_mib, args.rate_seconds, args.absent_seconds)
        figures["objects"] = dataclasses.asdict(objects)
        name = MANY_OBJECTS if args.object_bytes else "empty-objects"
        missed[name] = aims.of_many_objects(objects)
        publish(name, report.of_many_objects(objects))
    if args.only in (None, REPAIR) and args.faultdev:
        small = dataclasses.replace(setup, disks_per_node=repair.HARD_DISKS_PER_NODE)
        rebuild = repair.measure(small, args.repair_mib, args.rate_seconds, args.faultdev)
        figures["repair"] = dataclasses.asdict(rebuild)
        publish(REPAIR, report.of_repair(rebuild), small)
    if args.check and any(missed.values()):
        sys.exit("aims were missed; they are printed below the tables")


if __name__ == "__main__":
    # As an exception, so that the nodes are stopped.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    try:
        main()
    except (RequestFailed, RunFailed) as error:
        sys.exit(str(error))
