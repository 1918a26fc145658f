// Ranks pages for a question with BM25F: the page as a whole, plus its best section. `Stemmer` and `stopwords` are Sphinx's.

// The weight of a word in each field, and how much a long field reduces it.
const PAGE_FIELDS = { title: [6, 0.3], links: [1.5, 0.4], headings: [1.5, 0.5], opening: [2, 0.4], text: [0.5, 0.7] };
const SECTION_FIELDS = { heading: [5, 0.5], title: [1.5, 0.3], links: [1.5, 0.4], text: [0.7, 0.6] };
const SATURATION = 2;
const OPENING_CHARS = 300;
const PHRASE_WEIGHTS = { 2: 0.25, 3: 0.5, 4: 1 }; // by number of words; a long phrase is often a pasted error
const SYNONYM_WEIGHT = 0.7;
const WITHOUT_CODE_WEIGHT = 0.92;
const QUOTATION_WEIGHT = 1.6; // for a section that has the whole query, such as an error made of common words
const QUOTATION_WORDS_MIN = 3;
const QUERY_WORDS_MAX = 40;
const CORRECTED_LENGTH_MIN = 5;
const CORRECTED_LENGTH_MAX = 30;

// Most questions are about a task, so other pages need a better match. The first pattern counts.
const PAGE_WEIGHTS = [
  [/^docs\/(operations\/|recipes\/)?README$/, 0.5],
  [/-untested$/, 0.6],
  [/^CHANGELOG/, 0.6],
  [/^docs\/(development\/|reference\/(api\/|commands))/, 0.7],
  [/^docs\/reference\//, 0.9],
];

// People add these to any question.
const WEAK_WORDS = new Set(["vault", "holdfast", "hashicorp", "setup"]);
const WEAK_WORD_WEIGHT = 0.2;

class Ranking {
  #stemmer = new Stemmer();
  #stems = new Map();
  #knownWords;
  #knownStems;
  #synonyms;
  #pages;
  #sections;

  constructor(pages) {
    this.#synonyms = SYNONYMS.map((group) => group.split(" ").map((word) => this.#stem(word)));
    const split = (text) => this.#split(text);
    const sections = pages.flatMap((page) =>
      page.sections.map((section) => ({
        page,
        section,
        heading: split(section.heading),
        title: split(page.sections[0].heading),
        links: section.linkTexts.flatMap(split),
        text: split(section.text),
      })),
    );
    const wholePages = pages.map((page) => {
      const parts = sections.filter((part) => part.page === page);
      return {
        page,
        title: parts[0].title,
        links: parts.flatMap((part) => part.links),
        headings: parts.slice(1).flatMap((part) => part.heading),
        opening: split(page.sections[0].text.slice(0, OPENING_CHARS)),
        text: parts.flatMap((part) => part.text),
      };
    });
    this.#knownWords = new Set(this.#stems.keys());
    this.#knownStems = new Set([...this.#stems.values(), ...WEAK_WORDS]);
    this.#sections = new Collection(sections, SECTION_FIELDS);
    this.#pages = new Collection(wholePages, PAGE_FIELDS);
  }

  // Returns each matching page with its best section, the best first.
  search(query) {
    const terms = this.#parse(query);
    const quotation = query.toLowerCase().trim().split(/\s+/);
    const isQuoted = (text) => quotation.length >= QUOTATION_WORDS_MIN && text.toLowerCase().includes(quotation.join(" "));
    const results = new Map();
    for (const [{ page, section }, relevance] of this.#sections.score(terms)) {
      const score = relevance * (section.hasCode ? 1 : WITHOUT_CODE_WEIGHT) * (isQuoted(section.text) ? QUOTATION_WEIGHT : 1);
      if (score > (results.get(page)?.score ?? 0)) results.set(page, { page, section, score });
    }
    for (const [{ page }, relevance] of this.#pages.score(terms)) {
      const result = results.get(page);
      const weight = PAGE_WEIGHTS.find(([pattern]) => pattern.test(page.name))?.[1] ?? 1;
      if (result) result.score = (result.score + relevance) * weight;
    }
    return [...results.values()].sort((a, b) => b.score - a.score);
  }

  // Returns a term for each word, and for each run of adjacent words.
  #parse(query) {
    const typed = splitWords(query).slice(0, QUERY_WORDS_MAX);
    const words = typed.flatMap((word) => this.#correct(word));
    const terms = [...new Set(words)].map((word) => ({
      phrase: [word],
      synonyms: this.#synonyms.filter((group) => group.includes(word)).flat(),
      weight: WEAK_WORDS.has(word) ? WEAK_WORD_WEIGHT : 1,
    }));
    for (const [length, weight] of Object.entries(PHRASE_WEIGHTS)) {
      for (let end = Number(length); end <= words.length; end++) {
        const phrase = words.slice(end - length, end);
        if (!phrase.some((word) => WEAK_WORDS.has(word))) terms.push({ phrase, synonyms: [], weight });
      }
    }
    return terms;
  }

  // Returns the word's stem. If no page has it, returns that of a word that is one typo away, or those of two joined words.
  #correct(word) {
    const stem = this.#stem(word);
    if (this.#knownStems.has(stem) || word.length < CORRECTED_LENGTH_MIN || word.length > CORRECTED_LENGTH_MAX) return [stem];
    const isKnown = (text) => text.split(" ").every((part) => part.length > 2 && this.#knownWords.has(part));
    return this.#split(listEdits(word).find(isKnown) ?? word);
  }

  #split(text) {
    return splitWords(text).map((word) => this.#stem(word));
  }

  #stem(word) {
    if (!this.#stems.has(word)) this.#stems.set(word, this.#stemmer.stemWord(word));
    return this.#stems.get(word);
  }
}

function splitWords(text) {
  const joined = SPELLINGS.reduce((result, [pattern, word]) => result.replace(pattern, word), text.toLowerCase());
  const words = joined.match(/[\p{Letter}\p{Number}]+/gu) ?? [];
  return words.filter((word) => !IGNORED_WORDS.has(word) && (!stopwords.has(word) || KEPT_WORDS.has(word)));
}

// Returns the word with two letters swapped, or with one added, removed or replaced. The first letter is rarely wrong.
function listEdits(word) {
  const cuts = Array.from({ length: word.length }, (_, index) => [word.slice(0, index + 1), word.slice(index + 1)]);
  const letters = [..."abcdefghijklmnopqrstuvwxyz"];
  return [
    ...cuts.map(([start, end]) => start + end.charAt(1) + end.charAt(0) + end.slice(2)),
    ...cuts.flatMap(([start, end]) => [...letters, " "].map((letter) => start + letter + end)),
    ...cuts.map(([start, end]) => start + end.slice(1)),
    ...cuts.flatMap(([start, end]) => letters.map((letter) => start + letter + end.slice(1))),
  ];
}

// Documents whose fields are lists of words.
class Collection {
  #documents;
  #fields;

  constructor(documents, fields) {
    this.#documents = documents;
    this.#fields = Object.entries(fields).map(([name, [weight, lengthEffect]]) => {
      const meanLength = documents.reduce((sum, document) => sum + document[name].length, 0) / documents.length;
      return { name, weight, lengthEffect, meanLength };
    });
  }

  // Returns the relevance of each document that has a term. A synonym never counts as rarer than the word itself.
  score(terms) {
    const scores = new Map();
    for (const { phrase, synonyms, weight } of terms) {
      const best = this.#match(phrase);
      const matches = best.size;
      for (const synonym of synonyms.filter((word) => word !== phrase[0])) {
        for (const [document, relevance] of this.#match([synonym], matches)) {
          best.set(document, Math.max(best.get(document) ?? 0, relevance * SYNONYM_WEIGHT));
        }
      }
      for (const [document, relevance] of best) scores.set(document, (scores.get(document) ?? 0) + relevance * weight);
    }
    return scores;
  }

  #match(phrase, matchesMin = 0) {
    const frequencies = this.#documents
      .map((document) => [document, this.#count(document, phrase)])
      .filter(([, frequency]) => frequency > 0);
    const matches = Math.max(frequencies.length, matchesMin);
    const rarity = Math.log(1 + (this.#documents.length - matches + 0.5) / (matches + 0.5));
    return new Map(frequencies.map(([document, frequency]) => [document, (rarity * frequency) / (frequency + SATURATION)]));
  }

  #count(document, [first, ...others]) {
    let frequency = 0;
    for (const { name, weight, lengthEffect, meanLength } of this.#fields) {
      const words = document[name];
      for (let index = words.indexOf(first); index >= 0; index = words.indexOf(first, index + 1)) {
        if (others.some((word, offset) => words[index + 1 + offset] !== word)) continue;
        frequency += weight / (1 - lengthEffect + (lengthEffect * words.length) / meanLength);
      }
    }
    return frequency;
  }
}
