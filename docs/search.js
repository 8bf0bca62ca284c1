/* Ranks the results of the site's search.

Sphinx gives the same score to every page that has any word of the query in any heading, and orders those pages
alphabetically. This scorer ranks a page by the heading that matches the query best, and links to that heading. */

const SECTION_WEIGHTS = { reference: 0.95, internals: 0.5 };

function stems(text) {
  const stemmer = new Stemmer();
  const words = splitQuery(text.toLowerCase()).filter((word) => !stopwords.has(word));
  return words.map((word) => stemmer.stemWord(word));
}

/* The share of `words` that occur in `others`. An abbreviation such as "max" or "auth" counts half. */
function share(words, others) {
  const abbreviates = (word) => word.length > 2 && others.some((other) => other.startsWith(word));
  const found = words.reduce((sum, word) => sum + (others.includes(word) ? 1 : abbreviates(word) ? 0.5 : 0), 0);
  return found / (words.length || 1);
}

/* What counts most is how much of the query a heading covers, together with the title of its page. */
function bestHeading(page, query) {
  const { alltitles, docnames, titles } = Search._index;
  const number = docnames.indexOf(page);
  const title = titles[number];
  const titleWords = stems(title);
  let best = { score: 0, label: title, anchor: "" };
  for (const [heading, places] of Object.entries(alltitles)) {
    const place = places.find(([file]) => file === number);
    if (!place) continue;
    const words = stems(heading);
    const coverage = share(query, [...words, ...titleWords]);
    const score = 70 * coverage + 15 * share(query, titleWords) + 15 * share(words, query);
    if (score <= best.score) continue;
    const id = place[1];
    best = { score, label: id ? `${title} > ${heading}` : title, anchor: id ? `#${id}` : "" };
  }
  return best;
}

Scorer.score = (result) => {
  const [page, , , , score, , kind] = result;
  const query = new URLSearchParams(location.search).get("q").trim();
  if (kind === SearchResultKind.index) return score;
  const heading = bestHeading(page, stems(query));
  // The results of one page become equal, so Sphinx lists the page once.
  result.splice(1, 2, heading.label, heading.anchor);
  return (Scorer.term + heading.score) * (SECTION_WEIGHTS[page.split("/")[0]] ?? 1);
};
