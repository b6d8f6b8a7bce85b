# standby is the mirror of a lost cluster, and given is a demoted source. Both refuse changes until their promotion.
for folder in standby given; do
  touch $folder/new 2>&1 | grep Read-only
  dfs mirror promote $folder
  touch $folder/new
done

# The promotion has set what the mirror had stored of its source.
dfs quota list | grep 'standby/limited .* of 7.0 MiB'
dfs s3 bucket list | grep '^web .*/standby/web'
dfs jobs list | grep 'convert /standby  *done'
