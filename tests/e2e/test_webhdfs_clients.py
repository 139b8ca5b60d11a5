"""Hadoop's shell, MapReduce, Spark, fsspec and `hdfs` on a tree, with the settings of docs/use/hadoop.md."""

import getpass
import io
import os
import pathlib
import re
import subprocess
import sys

import pytest
import requests

from harness import noise, wait_for
from machines import Machine, joined
from mounts import Tree
from remotes import running_source
from sites import contents
from webhdfs import Hdfs, address, port_flags

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]

MANUAL = pathlib.Path(__file__).parents[2] / "docs/use/hadoop.md"
BODY = noise("body", 3_000_000)
ROWS = 400_000
# The task of one partition stops with its file half written, until the test has killed the gateway.
JOB = f"""
import pathlib, sys, time
from pyspark.sql import SparkSession, functions

table, folder = sys.argv[1], pathlib.Path(sys.argv[2])

def pause(number):
    if number == {ROWS // 2 - 1}:
        (folder / "midway").touch()
        while not (folder / "killed").exists():
            time.sleep(0.1)
    return number

builder = SparkSession.builder.master("local[2,4]").config("spark.ui.enabled", False).config("spark.hadoop.parquet.block.size", 200_000)
spark = builder.getOrCreate()
rows = spark.range({ROWS}, numPartitions=4).select(functions.udf(pause, "long")("id").alias("id"))
spark.range(10).write.parquet(table)
rows.withColumn("text", functions.sha1(rows.id.cast("string"))).write.mode("overwrite").parquet(table)
print("result", *spark.read.parquet(table).agg(functions.count("text"), functions.sum("id")).first())
"""
LOGGED_JOB = """
import sys
from pyspark.sql import SparkSession

settings = {"spark.ui.enabled": False, "spark.eventLog.enabled": True, "spark.eventLog.compress": False, "spark.eventLog.dir": sys.argv[1]}
SparkSession.builder.master("local[1]").config(map=settings).getOrCreate().stop()
"""
# A local job gets a staging directory of its own. Jobs on a cluster share one, which Hadoop checks before each.
STAGING = """
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.*;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.mapreduce.*;
import org.apache.hadoop.mapreduce.lib.input.FileInputFormat;
import org.apache.hadoop.mapreduce.lib.output.FileOutputFormat;

public class Staging {
    public static void main(String[] arguments) throws Exception {
        Path top = new Path(arguments[0]);
        Configuration configuration = new Configuration();
        configuration.set("hadoop.tmp.dir", arguments[1]);
        FileSystem files = top.getFileSystem(configuration);
        try (FSDataOutputStream input = FileSystem.create(files, new Path(top, "input"), new FsPermission("640"))) {
            input.writeBytes("line");
        }
        // The runner of local jobs stages on the local disk, so the directory that YARN would use is named here.
        Cluster same = new Cluster(configuration) {
            @Override
            public Path getStagingAreaDir() {
                return new Path(top, "staging");
            }
        };
        for (String output : new String[] {"first", "second"}) {
            JobSubmissionFiles.getStagingDir(same, configuration);
            Job job = Job.getInstance(configuration);
            FileInputFormat.addInputPath(job, new Path(top, "input"));
            FileOutputFormat.setOutputPath(job, new Path(top, output));
            if (!job.waitForCompletion(true)) {
                System.exit(1);
            }
        }
    }
}
"""


def configure_hadoop(folder: pathlib.Path, servers: list, for_tokens) -> pathlib.Path:
    """One server gets the manual's first settings, and three also those for failover."""
    blocks = re.findall(r"```xml\n(.*?)```", MANUAL.read_text(), re.DOTALL)
    text = "".join(blocks if len(servers) > 1 else blocks[:1]).replace("bixi.example:9870", address(for_tokens))
    text = text.replace("ACCESS_KEY", servers[0].access.access_key).replace("SECRET_KEY", servers[0].access.secret_key)
    for name, server in zip("abc", servers, strict=False):
        text = text.replace(f"{name}.example:9870", address(server))
    (folder / "core-site.xml").write_text(f"<configuration>{text}</configuration>")
    return folder


@pytest.fixture
def site(tmp_path):
    with running_source(tmp_path / "server", *port_flags()) as source:
        yield source


def test_hadoops_shell(site, tmp_path):
    jars = pathlib.Path(pytest.importorskip("pyspark").__file__).with_name("jars")
    tree = site.new_bucket("tree")
    java = ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{configure_hadoop(tmp_path, [site.server], site.server)}:{jars}/*"]

    def shell(*argv, code: int = 0) -> str:
        argv = [*java, "org.apache.hadoop.fs.FsShell", "-fs", f"webhdfs://{address(site.server)}", *(word.replace("~", f"/{tree}") for word in argv)]
        done = subprocess.run(argv, cwd=tmp_path, env={"PATH": os.environ["PATH"], "LANG": "C.UTF-8"}, capture_output=True, text=True, check=False)
        assert done.returncode == code, done
        return done.stderr if code else done.stdout

    (tmp_path / "local").write_bytes(BODY)
    shell("-mkdir", "-p", "~/in/deep")
    shell("-put", "local", "~/in/deep/file")
    assert "File exists" in shell("-put", "local", "~/in/deep/file", code=1)
    shell("-appendToFile", "local", "~/in/deep/file")
    shell("-cp", "-p", "~/in/deep/file", "~/in/a b+c=%25;照片")
    shell("-mv", "~/in", "~/out")
    assert contents(site.s3, tree) == {"out/deep/file": BODY * 2, "out/a b+c=%25;照片": BODY * 2}
    shell("-chmod", "640", "~/out/deep/file")
    shell("-truncate", "2000000", "~/out/deep/file")
    assert re.search(rf"^-rw-r----- .* 2000000 .* /{tree}/out/deep/file$", shell("-ls", "-R", "/"), re.MULTILINE)
    assert shell("-count", "~/out").split()[:3] == ["2", "2", "8000000"]
    shell("-get", "~/out/*/file", "back")
    assert (tmp_path / "back").read_bytes() == BODY[:2_000_000]
    assert "No such file" in shell("-cat", "~/absent", code=1)
    shell("-Dfs.trash.interval=60", "-rm", "-r", "~/out/deep")
    assert f".Trash/{getpass.getuser()}/Current/{tree}/out/deep/file" in contents(site.s3, tree)
    shell("-Dfs.trash.interval=60", "-expunge", "-immediate")
    assert "deep" not in "".join(contents(site.s3, tree))
    shell("-rm", "-r", "~/out", "~/.Trash")
    assert contents(site.s3, tree) == {}


def test_mapreduce_uses_its_staging_directory_twice(site, tmp_path):
    jars = pathlib.Path(pytest.importorskip("pyspark").__file__).with_name("jars")
    tree = site.new_bucket("tree")
    (tmp_path / "Staging.java").write_text(STAGING)
    libraries = f"{configure_hadoop(tmp_path, [site.server], site.server)}:{jars}/*"
    argv = ["java", "-XX:TieredStopAtLevel=1", "-cp", libraries, "Staging.java", f"webhdfs://{address(site.server)}/{tree}", tmp_path]
    done = subprocess.run(argv, cwd=tmp_path, env={"PATH": os.environ["PATH"]}, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr[-6000:]
    files = contents(site.s3, tree)
    assert files["first/part-r-00000"] == files["second/part-r-00000"] == b"0\tline\n"
    assert Hdfs(site.server, tree, site.principal)("GETFILESTATUS", "input")["permission"] == "640"


def test_the_package_hdfs(site, tmp_path):
    package, session, tree = pytest.importorskip("hdfs"), requests.Session(), site.new_bucket("tree")
    session.trust_env, session.auth = False, (site.server.access.access_key, site.server.access.secret_key)
    client = package.Client(f"http://{address(site.server)}", root=f"/{tree}", session=session)
    (tmp_path / "local/deep").mkdir(parents=True)
    (tmp_path / "local/deep/file").write_bytes(BODY)
    client.upload("new", str(tmp_path / "local"))
    client.upload("single", str(tmp_path / "local/deep/file"))
    client.upload("single", str(tmp_path / "local/deep/file"), overwrite=True)
    client.write("single", b"more", append=True)
    with pytest.raises(package.HdfsError, match="already exists"):
        client.write("single", b"other")
    assert client.status("absent", strict=False) is None
    assert contents(site.s3, tree) == {"new/deep/file": BODY, "single": BODY + b"more"}
    client.download("new", str(tmp_path / "back"))
    assert (tmp_path / "back/deep/file").read_bytes() == BODY


def test_spark_keeps_its_event_log_in_a_tree(site, tmp_path):
    pytest.importorskip("pyspark")
    tree = site.new_bucket("tree")
    environment = {"PATH": os.environ["PATH"], "SPARK_LOCAL_IP": "127.0.0.1", "PYSPARK_PYTHON": sys.executable}
    environment["HADOOP_CONF_DIR"] = configure_hadoop(tmp_path, [site.server], site.server)
    argv = [sys.executable, "-c", LOGGED_JOB, f"webhdfs://{address(site.server)}/{tree}"]
    done = subprocess.run(argv, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr[-6000:]
    assert any(b"SparkListenerApplicationEnd" in body for key, body in contents(site.s3, tree).items() if "inprogress" not in key)


def test_fsspec(site):
    host, port = address(site.server).split(":")
    keys, tree = site.server.access, site.new_bucket("tree")
    files = pytest.importorskip("fsspec").filesystem("webhdfs", host=host, port=port, user=keys.access_key, password=keys.secret_key)
    files.session.trust_env = False
    files.makedirs(f"/{tree}/in/empty")
    with files.open(f"/{tree}/in/CREATE a+b", "wb", block_size=1 << 20) as file:
        file.write(BODY)
        file.write(BODY)
    files.pipe(f"/{tree}/in/small", b"text")
    files.mv(f"/{tree}/in", f"/{tree}/out")
    assert files.find(f"/{tree}") == [f"/{tree}/out/CREATE a+b", f"/{tree}/out/small"]
    assert contents(site.s3, tree) == {"out/CREATE a+b": BODY * 2, "out/empty/": b"", "out/small": b"text"}
    assert files.cat_file(f"/{tree}/out/CREATE a+b", start=len(BODY) - 2, end=len(BODY) + 2) == BODY[-2:] + BODY[:2]
    files.rm(f"/{tree}/out", recursive=True)
    with pytest.raises(FileNotFoundError):
        files.info(f"/{tree}/out")


def test_spark_writes_parquet_and_reads_it_back_although_its_gateway_is_killed(tmp_path):
    pytest.importorskip("pyspark")
    parquet = pytest.importorskip("pyarrow.parquet")
    with joined([Machine(tmp_path, name, extra=port_flags()) for name in "abc"]) as (a, b, c), Tree(a) as tree:
        b.key_file = c.key_file = a.credentials_path
        environment = {"PATH": os.environ["PATH"], "SPARK_LOCAL_IP": "127.0.0.1", "PYSPARK_PYTHON": sys.executable}
        environment["HADOOP_CONF_DIR"] = configure_hadoop(tmp_path, [b, c, a], for_tokens=a)
        argv = [sys.executable, "-c", JOB, f"webhdfs://bixi/{tree.name}/table", tmp_path]
        with open(log := tmp_path / "spark.log", "w") as output:
            job = subprocess.Popen(argv, cwd=tmp_path, env=environment, stdout=output, stderr=output)
        try:
            wait_for("the job is midway", lambda: (tmp_path / "midway").exists() or job.poll() is not None, 400)
            b.kill()
            (tmp_path / "killed").touch()
            assert job.wait(400) == 0, log.read_text()[-6000:]
        finally:
            job.kill()
        assert "Lost task" in log.read_text(), "the kill has hit a writer"
        assert f"result {ROWS} {sum(range(ROWS))}\n" in log.read_text()

        objects, top = contents(c.client(), tree.name), tree.mount().path
        assert objects == {f"table/{path.name}": path.read_bytes() for path in (top / "table").iterdir()}
        assert objects.pop("table/_SUCCESS") == b""
        assert [row for body in objects.values() for row in parquet.read_table(io.BytesIO(body))["id"].to_pylist()] == list(range(ROWS))
        tree.fsck()
