"""The cells of CSV, Excel and Parquet files and what they mean: numbers, dates, missing values. Readers make samples
of them; a new format of tables belongs here."""
