"""How the answers of annotators and rules become one label: lists, votes, rejections, abstentions and spellings.
What a further annotation tool writes belongs here."""
