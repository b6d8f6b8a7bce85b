# Draws the first Markdown table of rates as SVG: a group of bars for each workload, as parts of its best rate.
BEGIN { FS = " *[|] *"; split("#1f6feb #d9822b #2da44e #a371f7 #8b949e #cf222e", colour, " ") }
function text(x, y, words) {
  gsub(/&/, "\\&amp;", words)
  gsub(/</, "\\&lt;", words)
  body = body sprintf("<text x=\"%d\" y=\"%d\">%s</text>\n", x, y, words)
}
function bar(x, y, width, column) {
  body = body sprintf("<rect x=\"%d\" y=\"%d\" width=\"%.1f\" height=\"11\" fill=\"%s\"/>\n", x, y, width, colour[(column - 4) % 6 + 1])
}
!last && $2 == "workload" && $3 == "unit" {
  for (i = 4; i < NF && $i !~ / : |^noise$/; i++) name[last = i] = $i
  height = 36 + 14 * (last - 3)
  next
}
!last || $2 ~ /^-/ { next }
NF < last { exit }
{
  x = 12 + rows % 4 * 220
  y = 24 + int(rows / 4) * height
  rows++
  best = 0
  for (i = 4; i <= last; i++) if ($i + 0 > best) best = $i + 0
  text(x, y, $2 ", " $3)
  for (i = 4; i <= last && best; i++) {
    text(x, y + 14 * (i - 3) + 4, name[i])
    bar(x + 76, y + 14 * (i - 3) - 6, 128 * $i / best, i)
  }
}
END {
  if (!rows) {
    print "scripts/bench: chart wants a table with the columns workload and unit" >"/dev/stderr"
    exit 1
  }
  printf "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 890 %d\" font-family=\"sans-serif\" font-size=\"12\">\n", y + height - 16
  printf "<rect width=\"100%%\" height=\"100%%\" fill=\"white\"/>\n%s</svg>\n", body
}
