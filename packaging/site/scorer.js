// Ranks the manual before other pages, and a page that is named after a search term before one that mentions it.
var Scorer = {
  score([page, , anchor, , relevance]) {
    const query = new URLSearchParams(location.search).get("q") ?? "";
    const terms = query.toLowerCase().split(/\W+/);
    const nameWords = page.split("/").at(-1).split("-");
    const matches = anchor ? 0 : nameWords.filter((word) => terms.includes(word)).length;
    const isManual = page.startsWith("docs/");
    const isReference = page.startsWith("docs/reference/");
    return relevance + (isManual ? 100 : 0) + 10 * matches - (isReference ? 1 : 0);
  },
  // A scorer replaces Sphinx's own, so it must give the weights of matches in headings and text.
  title: 15,
  partialTitle: 7,
  term: 5,
  partialTerm: 2,
};
