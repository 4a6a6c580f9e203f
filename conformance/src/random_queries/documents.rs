//! Generates searches and changes of a table with GIN, GiST and BRIN indexes, extension types, collations, policies and
//! rules.

use super::RandomQueries;

/// The grammar of the statements. `$X` expands to a random line of the rule `X`.
const GRAMMAR: &[(char, &str)] = &[
    (
        'S',
        "$O SELECT id FROM $T WHERE $C
         $O SELECT id FROM $T WHERE $A
         $O SELECT id FROM $T WHERE $A
         $O SELECT id, $V FROM $T WHERE $C AND id % 10 = 0
         $O SELECT count(*), count(DISTINCT folded), count(DISTINCT nick), max(german) FROM $T WHERE $C
         $O SELECT ARRAY(SELECT id FROM $T WHERE $A ORDER BY $K, id LIMIT 20)
         $O SELECT o.id, count(d.id) FROM documents o LEFT JOIN $T d ON $J WHERE o.id % 200 = $n GROUP BY 1
         $B UPDATE $T SET n = (n + $n) % 40, tags = tags[2:] || $m WHERE $A AND id % 7 = $d RETURNING id
         $B UPDATE documents SET ($U) = (SELECT $U FROM document(id, id + $n$n)) WHERE $A AND id % 7 = $d RETURNING id
         $B WITH gone AS (DELETE FROM documents WHERE $A AND id % 7 = $d RETURNING id) \
            INSERT INTO documents SELECT d.* FROM gone, document(id + 1000, id + $n) d RETURNING id
         $M",
    ),
    // Changes run without a timeout: if only one server cancelled one, all later results would differ.
    ('B', "$O SET LOCAL statement_timeout = 0;"),
    ('M', "VACUUM documents\n ANALYZE documents"),
    ('U', "words, j, p, h, path, title, body, summary, span, host, nick, folded, german"),
    (
        'O',
        "SET LOCAL enable_seqscan = off;
         SET LOCAL enable_seqscan = off;
         SET LOCAL enable_seqscan = off; SET LOCAL enable_bitmapscan = off;
         SET LOCAL enable_seqscan = off; SET LOCAL ROLE tenant;
         SET LOCAL ROLE tenant;
         SET LOCAL redoubt.datafusion_above_cost = 0;",
    ),
    ('T', "documents\n documents\n documents\n guarded\n ruled"),
    ('C', "$A AND $A\n ($A OR $A)\n $A AND NOT ($A)\n ($A OR $A) AND $A"),
    (
        'A',
        "tags $@ $I
         words $@ $W
         n $< $n AND words $@ $W
         j @> '$D'
         p @> '$D'
         j ? '$w'
         j ?| $W
         j ?& $W
         $j @? '$P'
         $j @@ '$Q'
         h ? '$w' AND n $< $n
         h @> '$w => $x' AND n $< 20
         h ?| $W AND n $< 20
         h ?& $W AND n $< 20
         path $L '$l'
         path ~ '$R'
         path @ '$X'
         $t LIKE '$%'
         $t ILIKE '$%'
         $t ~ '$E'
         $t ~* '$E'
         $t % '$w $w'
         '$w' <% $t
         $t = '$w'
         $v @@ to_tsquery('english', '$Y')
         $v @@ to_tsquery('english', '$Y')
         $v @@ websearch_to_tsquery('english', '\"$w $w\" or $w -$w')
         span $G int4range($m, $m + 20, '[]') * int4range($m, 21 + $d)
         span @> $n AND n $< $n
         host $H '10.0.$d.128/2$d'
         day $< date '2024-01-01' + $n
         n + 1 $< $n
         n + 2 = $n
         nick $< '$w$n'
         folded $< upper('$w$n')
         german $< '$w'
         $N IS NULL",
    ),
    (
        'J',
        "d.tags $@ o.tags\n d.j @> o.j\n d.p @> o.p\n d.path $L o.path\n d.span $G o.span\n d.host $H o.host
         d.folded = o.folded\n d.nick = o.nick\n d.title % o.title\n d.body @@ plainto_tsquery('english', o.title)",
    ),
    ('K', "german\n folded DESC\n nick\n path\n j\n lower(title) <-> '$w $w'\n n <-> $n\n host"),
    (
        'V',
        "ts_headline('english', title, to_tsquery('english', '$Y'))
         round(ts_rank(summary, to_tsquery('english', '$Y'))::numeric, 4)
         round(ts_rank_cd(summary, to_tsquery('english', '$Y'), $d)::numeric, 4)
         jsonb_path_query_array(j, '$P')
         round(word_similarity('$w', title)::numeric, 4)
         h - $W || '$w => $x'
         lca(path, '$l'), index(path, '$w')",
    ),
    ('@', "@>\n <@\n &&\n ="),
    ('<', "<\n <=\n =\n >=\n >"),
    ('I', "'{}'\n '{$m}'\n '{$m,$m}'\n '{$m,$m,$m,$m,$m,$m}'\n '{$m,NULL}'"),
    ('W', "'{}'::text[]\n ARRAY['$w']\n ARRAY['$w', '$w']\n ARRAY['$w', '$w', '$w', NULL]"),
    (
        'D',
        "{}\n []\n $n\n \"$w\"\n [\"$w\", \"$w\"]\n {\"$w\": $n}\n {\"$w\": $n.0}\n {\"tags\": [$m]}\n {\"tags\": []}
         {\"tags\": [null]}\n {\"tags\": $m}\n {\"inner\": {}}\n {\"inner\": {\"word\": \"$w\"}}",
    ),
    ('j', "j\n p"),
    ('P', "$.$w\n $.tags[*] ? (@ == $m)\n strict $.inner.word ? (@ == \"$w\")\n $.** ? (@ == $m)\n $ ? (@ == \"$w\")"),
    ('Q', "$.$w == $n\n $.tags == $m\n $.tags[0] == $m || $.$w > $n\n !($.inner.word == \"$w\")\n exists($.$w)"),
    ('L', "<@\n @>\n =\n <\n >="),
    ('l', "$w\n $w.$w\n $w.$w.$w"),
    ('R', "$r.*\n *.$r\n *.$r.*\n $r.$r.*\n *{1,2}.$r.*{,1}\n $r{1,3}"),
    ('r', "$w\n $w@\n $w*\n !$w\n $w|$w"),
    ('X', "$w\n $w@* & !$w\n ($w | $w) & $w"),
    ('t', "title\n lower(title)"),
    ('%', "%$w%\n $w%\n %$w\n %$w $w%\n %$w_$w%\n %e%\n __e%"),
    ('E', "^$w\n $w$\n ($w|$w) $w\n $w.*$w\n [a-d]og\n ^($w )+$w"),
    ('v', "body\n summary"),
    ('Y', "$y\n $y & $y\n $y | $y\n $y <-> $y\n $y <2> ($y | $y)\n !($y & $y)\n ($y <-> $y) & $y"),
    ('y', "$w\n $w\n $w\n !$w\n $w:*\n $w:A\n !$w:D"),
    ('G', "&&\n @>\n <@\n <<\n >>\n &<\n &>\n -|-\n ="),
    ('H', "<<\n <<=\n >>\n >>=\n &&\n <\n >=\n <>"),
    ('N', "tags\n j\n span\n day\n n + 1\n n + 2\n title\n host"),
    ('x', "$w\n $n\n NULL"),
    ('w', "cat\n Cats\n dog\n run\n running\n the\n blue\n Blues\n tree\n street\n zebra\n of"),
];

impl RandomQueries {
    pub(super) fn random_document_statement(&mut self) -> String {
        self.expand_grammar("$S")
    }

    /// Expands a pattern of the grammar. `$d`, `$m` and `$n` are random numbers; any other `$` without a rule is kept
    /// literally.
    fn expand_grammar(&mut self, pattern: &str) -> String {
        let mut parts = pattern.split('$');
        let mut text = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let symbol = part.chars().next();
            let sides = [('d', 7), ('m', 20), ('n', 40)].into_iter().find(|(name, _)| Some(*name) == symbol);
            if let Some((_, sides)) = sides {
                text += &(self.rng.next_below(sides).to_string() + &part[1..]);
            } else if let Some((_, lines)) = GRAMMAR.iter().find(|(name, _)| Some(*name) == symbol) {
                let line = *self.rng.pick(&lines.lines().map(str::trim).collect::<Vec<_>>());
                text += &(self.expand_grammar(line) + &part[1..]);
            } else {
                text += &format!("${part}");
            }
        }
        text
    }
}
