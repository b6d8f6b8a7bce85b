# The entries of level 14 that no mount shows.
dfs rate list | grep '^acme  *client .*200.0 MiB .*100.0 MiB'
dfs rate list | grep '^etl  *key .*300'
dfs s3 key trust etl | grep '^system:serviceaccount:etl:loader  *kubernetes  *dfs '
dfs s3 webhook list | grep '^thumbs  *http://127.0.0.1:8000/  *photos '
