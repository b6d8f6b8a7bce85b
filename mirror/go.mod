module dfs/mirror

go 1.26.0

replace dfs => ../

require dfs v0.0.0
