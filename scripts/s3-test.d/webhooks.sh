# shellcheck shell=bash disable=SC2154 # scripts/s3-test has the variables
# The steps of scripts/s3-test for webhooks.

# soon repeats a command until it succeeds, for two minutes at most.
soon() {
  local until=$((SECONDS + 120))
  until "$@"; do
    ((SECONDS < until)) || die "this has not come true: $*"
    sleep 0.5
  done
}

has_lines() { [[ -e $2 ]] && (($(wc -l <"$2") >= $1)); }
listens() { (exec 3<>"/dev/tcp/127.0.0.1/$1") 2>/dev/null; }

# receive starts a receiver on a port, with a file for its posts.
receive() {
  python "$parts/webhooks.py" receive "$1" "$2" 2>>receiver.log &
  receiver=$!
  soon listens "$1"
}

# make_events changes the bucket hooked of an alias at a URL, in ways that make 12 events.
make_events() {
  local bucket=$1/hooked sign=(curl --silent --fail --aws-sigv4 aws:amz:us-east-1:s3 --user "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" -H x-amz-content-sha256:UNSIGNED-PAYLOAD)
  mc mb "$bucket"
  mc event add "$bucket" arn:minio:sqs::compared:webhook --event put,delete
  mc event ls "$bucket" | grep 'compared:webhook.*ObjectCreated'
  mc cp --attr 'Color=red;Cache-Control=no-cache' 'in/d/e/a b+c%é' "$bucket/d/a b+c%é.txt"
  mc cp "$bucket/d/a b+c%é.txt" "$bucket/copy"
  mc cp in/large "$bucket/large"
  "${sign[@]}" -X PUT -H Content-Type:text/plain --data '' "$2/hooked/empty"
  "${sign[@]}" -X PUT -H Content-Type:application/x-directory --data '' "$2/hooked/folder/"
  mc share upload --content-type text/plain --json "$bucket/form" | python -c 'import json, sys; print(json.load(sys.stdin)["share"].replace("<FILE>", "in/form.txt"))' >form.sh
  sh form.sh
  soon has_lines 6 "$1.posts" # dfs reads the metadata when it posts
  mc rm "$bucket/copy"
  "${sign[@]}" -X DELETE "$2/hooked/folder/"
  mc version enable "$bucket"
  mc cp in/form.txt "$bucket/versioned"
  soon has_lines 9 "$1.posts"
  mc rm "$bucket/versioned"
  mc ls --versions --json "$bucket/versioned" | python -c 'import json, sys; print(*reversed([json.loads(x)["versionId"] for x in sys.stdin]))' |
    xargs -n 1 mc rm "$bucket/versioned" --version-id
  soon has_lines 12 "$1.posts"
  mc event rm "$bucket" --force
  [[ -z $(mc event ls "$bucket") ]]
}

step_webhooks() {
  local minio
  local -x MC_HOST_minio=http://$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY@127.0.0.1:9101
  echo form >in/form.txt
  receive 9200 dfs.posts
  receive 9201 minio.posts
  MINIO_NOTIFY_WEBHOOK_ENDPOINT_compared=http://127.0.0.1:9201/ minio server --quiet --address 127.0.0.1:9101 minio-webhooks >minio-webhooks.log 2>&1 &
  minio=$!
  await http://127.0.0.1:9101/minio/health/cluster
  make_events minio http://127.0.0.1:9101
  make_events dfs "$AWS_ENDPOINT_URL"
  python "$parts/webhooks.py" compare dfs.posts minio.posts
  kill "$minio"
  rm in/form.txt
}

# step_thumbnails runs the program of the manual.
step_thumbnails() {
  # shellcheck disable=SC2016 # the quotes are Markdown's
  sed -n '/^# thumbs.py/,/^```$/p' "$repository/docs/manual/changes.md" | sed '$d' >thumbs.py
  echo sesame >token
  python thumbs.py 2>thumbs.log &
  mc mb dfs/photos dfs/thumbs
  admin s3 webhook add thumbs http://127.0.0.1:8000/ --bucket photos --token-file token
  mc event add dfs/photos arn:minio:sqs::thumbs:webhook --suffix .jpg
  python -c 'from PIL import Image; Image.new("RGB", (1000, 500)).save("cat.jpg")'
  echo 'no image' | mc pipe dfs/photos/broken.jpg
  head -c 2000 cat.jpg | mc pipe dfs/photos/half.jpg
  mc cp cat.jpg 'dfs/photos/by s3.jpg'
  cp cat.jpg mount/photos/by-mount.jpg
  soon test -e mount/thumbs/by-mount.jpg
  python -c 'from PIL import Image; assert Image.open("mount/thumbs/by s3.jpg").size == (200, 100)'
  rm mount/photos/by-mount.jpg
  soon test ! -e mount/thumbs/by-mount.jpg
  admin s3 webhook list
}

# step_kills has a cluster of its own, with three masters and two gateways.
# shellcheck disable=SC2317 # soon calls the inner functions
step_kills() {
  local i receiver dead alive leader first=--bootstrap masters=127.0.0.1:7401,127.0.0.1:7402,127.0.0.1:7403
  local -A pids
  own() { dfs --masters "$masters" "$@"; }
  field() { python -c 'import json, sys; print(eval(sys.argv[1], {"it": json.load(sys.stdin)}))' "$1"; }
  warns() { [[ $(own status || true) == *WEBHOOK_LATE* ]]; }
  all_announced() { (cd many && find kills -type f) | python "$parts/webhooks.py" lacks kills.posts; }
  # upload puts 100 objects through a gateway, and writes 100 files on the mount.
  upload() {
    local began=${EPOCHREALTIME/./}
    timeout 50 mc cp --recursive small/ "$1/kills/$2/" >/dev/null # a post to a hanging receiver takes longer
    say "100 PUTs, $2: $(((${EPOCHREALTIME/./} - began) / 1000)) ms"
    cp -r small "many/kills/$2-mounted"
  }
  mkdir small many
  for i in {1..100}; do echo "$i" >"small/$i"; done
  for i in 1 2 3; do
    dfs-master --name "master-$i" --dir "kills/master-$i" --listen "127.0.0.1:740$i" --gossip-listen 127.0.0.1:0 --admin-listen= --expected 3 "$first" >"kills-master-$i.log" 2>&1 &
    pids[127.0.0.1:740$i]=$! first=--join=127.0.0.1:7401
  done
  dfs-chunk --name chunk --dir kills/chunk --listen 127.0.0.1:7410 --gossip-listen 127.0.0.1:0 --admin-listen= --masters "$masters" >kills-chunk.log 2>&1 &
  pids[chunk]=$!
  soon own policy set --root / copies=1
  own s3 key import kills "$AWS_ACCESS_KEY_ID" --user 0 --path / <<<"$AWS_SECRET_ACCESS_KEY"
  for i in 1 2; do
    dfs-s3 --dir "kills/gateway$i" --host "gateway$i" --listen "127.0.0.1:761$i" --plain-http --admin-listen= --masters "$masters" >"kills-gateway$i.log" 2>&1 &
    pids[gateway$i]=$!
    local -x "MC_HOST_gateway$i=http://$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY@127.0.0.1:761$i"
    await "http://127.0.0.1:761$i/healthz"
  done
  dfs-mount "$masters" many
  mc mb gateway1/kills
  receive 9202 kills.posts
  own s3 webhook add kills http://127.0.0.1:9202/ --bucket kills
  mc event add gateway1/kills arn:minio:sqs::kills:webhook --event put,delete

  upload gateway1 receiver-works
  kill -STOP "$receiver"
  upload gateway1 receiver-hangs
  kill -KILL "$receiver"
  upload gateway2 receiver-is-dead
  soon warns
  own s3 webhook list -o wide
  receive 9202 kills.posts
  soon has_lines "$(($(wc -l <kills.posts) + 150))" kills.posts

  dead=$(own s3 webhook list -o json | field 'it["webhooks"][0]["gateway"]')
  alive=gateway$((3 - ${dead#gateway}))
  kill -KILL "${pids[$dead]}"
  upload "$alive" gateway-is-dead
  soon has_lines "$(($(wc -l <kills.posts) + 10))" kills.posts
  leader=$({ own status -o json || true; } | field 'next(m["addr"] for m in it["masters"] if m["role"] == "leader")')
  kill -KILL "${pids[$leader]}"
  upload "$alive" leader-is-dead
  rm -r many/kills/receiver-works
  soon all_announced
  own s3 webhook list -o wide
  umount many
  unset "pids[$dead]" "pids[$leader]"
  kill "${pids[@]}"
}
