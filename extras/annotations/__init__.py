"""How the answers of annotators and rules become one label: lists, votes, rejections and abstentions.
What a further annotation tool writes belongs here."""
