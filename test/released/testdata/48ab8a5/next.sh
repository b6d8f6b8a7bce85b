# The restored files name their originals. Their bytes have moved, so nothing else shows that they are unchanged.
test "$(dfs snapshot diff site --since first | wc -l)" = 1 # the heading
