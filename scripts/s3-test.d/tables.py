"""A tree behaves the same for pyarrow and s3fs, whether S3 or a mount has made it."""
import os

import pyarrow
import pyarrow.fs
import pyarrow.parquet as parquet
import s3fs

url, key, secret = (os.environ["AWS_" + name] for name in ("ENDPOINT_URL", "ACCESS_KEY_ID", "SECRET_ACCESS_KEY"))
arrow = pyarrow.fs.S3FileSystem(endpoint_override=url, access_key=key, secret_key=secret, region="eu-central-1")
files = s3fs.S3FileSystem(endpoint_url=url, key=key, secret=secret, use_listings_cache=False)
numbers = list(range(10_000))
table = pyarrow.table({"n": numbers, "a": [n % 2 for n in numbers], "b": [n % 3 for n in numbers]})

for system, remove in (arrow, arrow.delete_dir), (files, lambda path: files.rm(path, recursive=True)):
    parquet.write_to_dataset(table, "tables/by-s3", partition_cols=["a", "b"], filesystem=system)
    parquet.write_to_dataset(table, "mount/tables/by-mount", partition_cols=["a", "b"])
    for path in "tables/by-s3", "tables/by-mount":
        for got in parquet.read_table(path, filesystem=system), parquet.read_table("mount/" + path):
            assert sorted(got["n"].to_pylist()) == numbers, path
        remove(path)
        assert not files.exists(path) and arrow.get_file_info(path).type == pyarrow.fs.FileType.NotFound, path

files.make_bucket_versioned("tables")
files = s3fs.S3FileSystem(endpoint_url=url, key=key, secret=secret, version_aware=True)
files.pipe("tables/k", b"old")
with files.open("tables/k") as old:
    os.remove("mount/tables/k")
    assert old.read() == b"old"
