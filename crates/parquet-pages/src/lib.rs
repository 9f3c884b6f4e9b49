//! Parquet files in which each row is one page.
